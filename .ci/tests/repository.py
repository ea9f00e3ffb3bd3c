"""A test case that has its own git repository."""

import subprocess
import tempfile
import unittest
from pathlib import Path

CI = Path(__file__).resolve().parent.parent


class RepositoryTest(unittest.TestCase):
    def setUp(self):
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root = self.scratch / "clone"
        self.root.mkdir()
        self.git("init", "--quiet")

    def git(self, *arguments):
        identity = ["-c", "user.name=Balsa", "-c", "user.email=balsa@localhost"]
        subprocess.run(["git", *identity, *arguments], cwd=self.root, check=True)

    def write(self, files):
        for name, text in files.items():
            path = self.root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755)

    def commit(self, files):
        self.write(files)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", "Change")

    def expect(self, code, *command, **options):
        done = subprocess.run(command, cwd=self.root, capture_output=True, text=True, **options)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr
