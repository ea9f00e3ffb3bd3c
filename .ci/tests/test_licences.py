"""The check of licences can fail. It runs on a small workspace that has one third-party crate."""

import os
import shutil

from repository import CI, RepositoryTest

ROOT = CI.parent
MANIFEST = """
[package]
name = "balsa"
version = "1.0.0"
license = "Apache-2.0"
edition = "2021"
[dependencies]
other.path = "other"
[workspace]
exclude = ["other"]
"""
MIT = (ROOT / "packaging/licences/httlib-huffman.txt").read_text()


class LicencesTest(RepositoryTest):
    def audit(self, code, licence, files):
        shutil.copytree(ROOT / "packaging", self.root / "packaging")
        other = f'[package]\nname = "other"\nversion = "1.0.0"\nedition = "2021"\nlicense = "{licence}"\n'
        self.write({"Cargo.toml": MANIFEST, "src/lib.rs": "", "other/Cargo.toml": other, "other/src/lib.rs": ""})
        self.write({f"other/{name}": text for name, text in files.items()})
        self.expect(0, "cargo", "generate-lockfile", "--offline")
        env = {"BALSA_TOOLS": str(ROOT / "target/tmp/tools")} | os.environ
        return self.expect(code, "packaging/audit.sh", "licences", env=env)

    def test_an_allowed_licence_with_its_text_passes(self):
        self.assertIn("all 1 third-party", self.audit(0, "GPL-3.0-only OR MIT", {"LICENSE": MIT}))

    def test_a_licence_that_is_not_allowed_fails(self):
        # cargo-deny's exit code has a bit for each check.
        self.assertIn("rejected", self.audit(4, "GPL-3.0-only AND MIT", {"LICENSE": MIT}))

    def test_a_crate_without_a_licence_file_fails(self):
        self.assertIn("no licence text for other 1.0.0", self.audit(1, "MIT", {}))

    def test_a_file_that_only_names_the_licence_fails(self):
        self.assertIn("no licence text for other 1.0.0", self.audit(1, "MIT", {"LICENSE": "MIT"}))

    def test_the_licence_of_test_data_does_not_count(self):
        self.assertIn("no licence text for other 1.0.0", self.audit(1, "MIT", {"tests/LICENSE": MIT}))
