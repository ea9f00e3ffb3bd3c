//! A small file system in memory, and something to fill it with.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system of its own under a directory; gone with all that is on it when dropped.
pub struct SmallDisk {
    dir: PathBuf,
}

impl SmallDisk {
    /// Mounts one on `dir`, which is made. That needs root.
    pub fn mount(dir: &Path, bytes: u64) -> SmallDisk {
        fs::create_dir_all(dir).expect("a folder");
        let size = format!("size={bytes}");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir).output();
        assert!(mounted.as_ref().is_ok_and(|output| output.status.success()), "cannot mount a tmpfs: {mounted:?}");
        SmallDisk { dir: dir.to_owned() }
    }

    /// Fills it until `bytes` are free, or less. To be repeated where others give space back meanwhile.
    pub fn fill_up_to(&self, bytes: u64) {
        let file = File::options().append(true).create(true).open(self.ballast()).expect("the ballast");
        let (len, more) = (file.metadata().expect("its length").len(), self.free_bytes().saturating_sub(bytes));
        if more > 0 {
            // Somebody else may have taken the last of it since we looked.
            let _ = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), len, more);
        }
    }

    /// Makes room again.
    pub fn make_room(&self) {
        fs::remove_file(self.ballast()).expect("the ballast");
    }

    pub fn free_bytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.dir).expect("the file system");
        stat.f_bavail * stat.f_frsize
    }

    fn ballast(&self) -> PathBuf {
        self.dir.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a process that still ends may have files open.
        let _ = Command::new("umount").arg("-l").arg(&self.dir).output();
    }
}
