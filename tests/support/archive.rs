//! Unpacks archives of data directories: zstd, and as much of tar as they use. Neither program is there on every
//! machine.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

const BLOCK: usize = 512;
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Unpacks all files into `dir`. Where a journal is not written yet it is zeros, which take no room on disk here.
pub fn unpack(archive: &[u8], dir: &Path) -> io::Result<()> {
    let mut tar = ruzstd::decoding::StreamingDecoder::new(archive).map_err(io::Error::other)?;
    let mut long_name = String::new();
    loop {
        let mut header = [0; BLOCK];
        tar.read_exact(&mut header)?;
        let field = |from: usize, to: usize| String::from_utf8_lossy(&header[from..to]).replace(['\0', ' '], "");
        let (name, size, is_file) = (field(0, 100), field(124, 136), header[156] == b'0');
        if name.is_empty() {
            return Ok(());
        }
        let size = u64::from_str_radix(&size, 8).map_err(io::Error::other)?;
        let mut content = tar.by_ref().take(size);
        let name = if long_name.is_empty() { name } else { std::mem::take(&mut long_name) };
        if is_file {
            let path = dir.join(name.trim_end_matches('\0'));
            fs::create_dir_all(path.parent().expect("it lies in a folder"))?;
            write(&mut content, &mut File::create(path)?, size)?;
        } else if header[156] == b'L' {
            content.read_to_string(&mut long_name)?; // GNU tar stores the next entry's name so
        }
        let padding = content.limit() + size.next_multiple_of(BLOCK as u64) - size;
        io::copy(&mut tar.by_ref().take(padding), &mut io::sink())?;
    }
}

fn write(from: &mut impl Read, file: &mut File, size: u64) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(ZEROS.len());
    while from.by_ref().take(ZEROS.len() as u64).read_to_end(&mut bytes)? > 0 {
        if bytes == ZEROS[..bytes.len()] {
            file.seek(SeekFrom::Current(bytes.len() as i64))?;
        } else {
            file.write_all(&bytes)?;
        }
        bytes.clear();
    }
    file.set_len(size)
}
