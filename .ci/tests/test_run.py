"""How `.ci/run` selects tests, reports failures and uses its cache. A script stands in for Cargo."""

import os
import shutil

from repository import CI, RepositoryTest

CARGO = """#!/bin/sh
case "$*" in
*"--test nodes"*--list) sed 's/$/: test/' ignored ;;
*it::is_killed*) kill -KILL $PPID ;;
*--exact*) echo "ran $*" && ! grep -q fails ignored ;;
esac
"""
IGNORED = "temporary::twenty\nfairness::soak\nunheard_of::one\n"


class RunTest(RepositoryTest):
    def setUp(self):
        super().setUp()
        shutil.copytree(CI, self.root / ".ci")
        self.cache = self.scratch / "cache"
        self.write({f"bin/{name}": "" for name in ["curl", "etcdctl", "faketime", "kcat", "strace"]})
        self.commit({"bin/cargo": CARGO, "ignored": IGNORED, "tests/etcd/install": "pip install client==1.0"})

    def run_nodes(self, code=0):
        env = os.environ | {"BALSA_CI_CACHE": str(self.cache), "PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        return self.expect(code, ".ci/run", "nodes", env=env)

    def test_a_new_ignored_test_runs_once_in_every_run_and_a_soak_does_not(self):
        for _ in range(2):
            output = self.run_nodes()
            self.assertEqual([output.count(name) for name in IGNORED.split()], [1, 0, 1])

    def test_a_failed_test_fails_the_run_and_is_not_retried(self):
        self.write({"ignored": IGNORED + "it::fails\n"})
        self.assertEqual(self.run_nodes(1).count("it::fails"), 1)

    def test_a_group_without_tests_fails(self):
        self.write({"ignored": IGNORED.replace("twenty", "renamed")})
        self.assertIn("whole-machine", self.run_nodes(1))

    def test_a_part_that_would_begin_too_late_is_named_and_does_not_run(self):
        script = """
            source .ci/steps.sh; source .ci/cache.sh; begin_steps
            run_early() { touch early; }
            run_late() { touch late; }
            SECONDS=600
            part_if_before 11 early
            part_if_before 10 late
        """
        output = self.expect(0, "bash", "-ec", script)
        self.assertTrue((self.root / "early").exists())
        self.assertFalse((self.root / "late").exists())
        self.assertIn(".ci/run late", output)

    def test_only_changed_files_look_new_to_cargo_whatever_their_time(self):
        self.commit({"same": "1", "changed": "1", "deleted": "1"})
        self.run_nodes()
        same, changed, deleted = (self.cache / "checkout" / name for name in ["same", "changed", "deleted"])
        (self.root / "deleted").unlink()
        self.commit({"same": "1", "changed": "2"})
        (built := self.cache / "checkout/target/debug").mkdir(parents=True)
        for path in same, changed, self.root / "changed":
            os.utime(path, (1, 1))
        self.run_nodes()
        self.assertEqual(same.stat().st_mtime, 1)
        self.assertGreater(changed.stat().st_mtime, 1)
        self.assertEqual(changed.read_text(), "2")
        self.assertFalse(deleted.exists())
        self.assertTrue(built.exists())

    def test_tools_are_kept_until_a_version_changes(self):
        self.run_nodes()
        (client := self.cache / "tools/client").touch()
        self.run_nodes()
        self.assertTrue(client.exists())
        self.commit({"tests/etcd/install": "pip install client==1.1"})
        self.run_nodes()
        self.assertFalse(client.exists())

    def test_a_killed_run_may_have_left_half_a_tool(self):
        self.write({"ignored": "it::is_killed\n"})
        self.run_nodes(-9)
        (client := self.cache / "tools/client").mkdir()
        self.write({"ignored": IGNORED})
        self.run_nodes()
        self.assertFalse(client.exists())

    def test_a_directory_with_other_files_is_not_taken_as_the_cache(self):
        (own := self.cache / "tools/own").mkdir(parents=True)
        self.run_nodes(1)
        self.assertTrue(own.exists())
