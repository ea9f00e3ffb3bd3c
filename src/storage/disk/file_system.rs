//! Detects file systems that lack guarantees on which Balsa relies.
//!
//! Balsa relies on two: synced bytes are durable, and preallocated files can be overwritten on a full disk.

use std::path::Path;

/// A weakness of the file system that the operator should know about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Caution {
    pub file_system: &'static str,
    pub consequence: &'static str,
}

impl Caution {
    /// Whether the data is certain to be lost at a reboot, or with its container.
    #[must_use]
    pub fn is_volatile(self) -> bool {
        [MEMORY, LAYER].contains(&self.consequence)
    }
}

/// Overwritten bytes go to a new place, and the old one is free only afterwards.
const COPIES: &str =
    "overwriting needs free space on this file system, so the WAL fails and the node exits once the disk is \
     full; raise reserve_bytes, or use ext4 or xfs";
const MEMORY: &str =
    "this file system is in memory: all writes that this node acknowledges are lost when the machine restarts; use a \
 disk";
const NETWORK: &str = "syncs and locks may be unreliable on a network file system; use a local disk";
const PROGRAM: &str = "a user-space file system may not make synced writes durable; use a local disk";
const LAYER: &str = "this is a container's writable layer, which is deleted with the container; mount a volume there";

/// File systems by the magic number that `statfs` returns.
const KNOWN: &[(u32, &str, &str)] = &[
    (0x9123_683e, "btrfs", COPIES),
    (0x2fc1_2fc1, "zfs", COPIES),
    (0xca45_1a4e, "bcachefs", COPIES),
    (0x0000_3434, "nilfs2", COPIES),
    (0x0102_1994, "tmpfs", MEMORY),
    (0x8584_58f6, "ramfs", MEMORY),
    (0x0000_6969, "nfs", NETWORK),
    (0x0000_517b, "smb", NETWORK),
    (0xff53_4d42, "cifs", NETWORK),
    (0xfe53_4d42, "smb", NETWORK),
    (0x00c3_6400, "ceph", NETWORK),
    (0x0bd0_0bd0, "lustre", NETWORK),
    (0x5346_414f, "afs", NETWORK),
    (0x0102_1997, "9p", NETWORK),
    (0x6573_5546, "fuse", PROGRAM),
    (0x794c_7630, "overlayfs", LAYER),
];

/// The weakness of the file system on which `path` is or will be created; `None` if there is none, or its type is
/// unknown.
#[must_use]
pub fn caution(path: &Path) -> Option<Caution> {
    let there = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let found = of_magic(magic_of(there)?)?;
    (found.consequence != COPIES || !overwrites_in_place(there)).then_some(found)
}

fn of_magic(magic: u32) -> Option<Caution> {
    let (_, file_system, consequence) = KNOWN.iter().find(|(known, ..)| *known == magic)?;
    Some(Caution { file_system, consequence })
}

#[cfg(target_os = "linux")]
fn magic_of(path: &Path) -> Option<u32> {
    rustix::fs::statfs(path).ok().map(|stat| stat.f_type as u32)
}

#[cfg(not(target_os = "linux"))]
fn magic_of(_path: &Path) -> Option<u32> {
    None
}

/// Whether the directory has the attribute (`chattr +C`) by which btrfs keeps the files made in it in their place.
#[cfg(target_os = "linux")]
fn overwrites_in_place(dir: &Path) -> bool {
    let flags = std::fs::File::open(dir).ok().and_then(|dir| rustix::fs::ioctl_getflags(dir).ok());
    flags.is_some_and(|flags| flags.contains(rustix::fs::IFlags::NOCOW))
}

#[cfg(not(target_os = "linux"))]
fn overwrites_in_place(_dir: &Path) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_directory_in_memory_is_told_from_one_on_a_disk_before_it_is_made() {
        // Of all file systems in question only these two are on every machine.
        let kind = |path: &str| caution(Path::new(path)).map(|caution| caution.file_system);
        assert_eq!(kind("/dev/shm/not/made/yet"), Some("tmpfs"));
        assert_eq!(kind("/proc/self"), None);
    }

    /// The numbers are those of `statfs(2)`.
    #[test]
    fn each_kind_of_file_system_has_its_caution_and_a_plain_disk_has_none() {
        for (magic, file_system, consequence) in [
            (0x9123_683e, "btrfs", COPIES),
            (0x2fc1_2fc1, "zfs", COPIES),
            (0x0102_1994, "tmpfs", MEMORY),
            (0x8584_58f6, "ramfs", MEMORY),
            (0x0000_6969, "nfs", NETWORK),
            (0xff53_4d42, "cifs", NETWORK),
            (0x6573_5546, "fuse", PROGRAM),
            (0x794c_7630, "overlayfs", LAYER),
        ] {
            assert_eq!(of_magic(magic), Some(Caution { file_system, consequence }));
        }
        let (ext4, xfs) = (0xef53, 0x5846_5342);
        assert_eq!([ext4, xfs].map(of_magic), [None, None]);
    }
}
