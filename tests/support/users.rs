//! Users of a secure cluster beside its administrator. All have the same password.

use super::secure::{Secure, ADMINISTRATOR, PASSWORD};
use super::{balsa_with, printed, said};
use std::process::Output;

impl Secure {
    /// The file of the authority by which clients trust the nodes.
    pub fn ca(&self) -> String {
        self.certificates.path("ca.pem")
    }

    pub fn password_file(&self) -> String {
        let file = self.certificates.path("password");
        std::fs::write(&file, PASSWORD).expect("a file");
        file
    }

    /// Runs the command line as a user, or with an empty name as nobody. Blanks part the words of `line`.
    pub fn balsa_as(&self, user: &str, line: &str) -> Output {
        self.balsa_at(&self.cluster.servers().join(","), user, line, b"")
    }

    /// The same at these servers, with something on standard input.
    pub fn balsa_at(&self, servers: &str, user: &str, line: &str, input: &[u8]) -> Output {
        let (ca, password) = (self.ca(), self.password_file());
        let mut words = vec!["--tls-ca", &ca];
        if !user.is_empty() {
            words.extend(["--user", user, "--user-password-file", &password]);
        }
        words.extend(line.split(' '));
        balsa_with(servers, &words, input)
    }

    /// Runs a command that must succeed as the administrator, and returns what it printed.
    pub fn administer(&self, line: &str) -> String {
        let output = self.balsa_as(ADMINISTRATOR, line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        printed(&output)
    }

    /// Adds a user, and grants it each of these, such as `read topic orders`.
    pub fn add_user(&self, name: &str, rights: &[&str]) {
        self.administer(&format!("user add {name} --password-file {}", self.password_file()));
        rights.iter().for_each(|right| drop(self.administer(&format!("grant {name} {right}"))));
    }
}
