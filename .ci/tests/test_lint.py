"""Each linter can fail, and only for new files."""

from repository import CI, RepositoryTest

UNTYPED_PYTHON = "def same(value):\n    return value\n"
UNTYPED_JAVASCRIPT = "export const same = (value) => value;\n"
WRONG = {
    "tests/unused.py": "import os\n",
    "tests/unformatted.py": "x=1\n",
    "untyped.py": UNTYPED_PYTHON,
    "python script": '#!/usr/bin/env python3\nnumber: int = "one"\n',
    "tests/undefined.js": "missing();\n",
    "untyped.js": UNTYPED_JAVASCRIPT,
    "import.mjs": 'export { gone } from "./gone.js";\n',
    "tests/unquoted": "#!/usr/bin/env bash\nls $1\n",
    "go/unformatted.go": "package  p\n",
    "go/printf.go": 'package p\n\nimport "fmt"\n\nvar Text = fmt.Sprintf("%d", "one")\n',
    "tagged/tagged.go": '//go:build rare\n\npackage p\n\nvar Number int = "one"\n',
    "rust/src/bin/compare.rs": "fn main() { assert!(std::env::args().len() as f64 != 3.14); }\n",
}


class LintTest(RepositoryTest):
    def setUp(self):
        super().setUp()
        manifest = '[package]\nname = "p"\nedition = "2021"\n[workspace]\n'
        self.commit({".gitignore": "target\n", "go/go.mod": "module p\n", "rust/Cargo.toml": manifest})

    def lint(self, code):
        return self.expect(code, CI / "lint.py", "--since", "HEAD")

    def test_a_mistake_in_a_new_file_fails_and_is_named(self):
        for name, text in (WRONG | {"go/broken.go": "package p\n\nvar X = missing\n"}).items():
            with self.subTest(name):
                self.write({name: text})
                self.assertIn(name.split("/")[-1], self.lint(1))
            (self.root / name).unlink()

    def test_older_files_are_exempt_when_they_are_changed_moved_or_used(self):
        self.commit(WRONG)
        self.git("mv", "tests/unquoted", "moved")
        self.write(
            {
                "tests/unused.py": "import sys\n",
                "new.py": "from untyped import same\n\nnumber: int = same(1)\n",
                "new.js": 'export { same } from "./untyped.js";\nexport { Kafka } from "kafkajs";\n',
                "go/new.go": "package p\n",
                "rust/src/bin/new.rs": "fn main() {}\n",
            }
        )
        self.git("add", "--all")
        self.lint(0)

    def test_tests_need_no_types(self):
        self.write({"tests/a.py": UNTYPED_PYTHON, "test_b.py": UNTYPED_PYTHON, "c.test.js": UNTYPED_JAVASCRIPT})
        self.lint(0)
