"""A disk with a volatile write cache: one FUSE file, to be used through a loop device.

The loop driver turns each flush of the device into an fsync of the file. Writes go to the image at once, so reads need
no cache. The disk remembers what they replaced until the next flush, and a power cut takes back a random part of them.
"""

import ctypes
import errno
import multiprocessing
import os
import random
import select
import signal
import stat
import struct

# From linux/fuse.h, version 7.31.
GETATTR, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC, FLUSH, INIT = 3, 14, 15, 16, 17, 18, 20, 25, 26
UNANSWERED = {2, 36, 42}  # FORGET, INTERRUPT and BATCH_FORGET
BIG_WRITES, MAX_PAGES, FOPEN_DIRECT_IO = 1 << 5, 1 << 22, 1
HEADER_BYTES, WRITE_HEADER_BYTES = 40, 40
WRITE_BYTES_MAX, PAGE_BYTES = 1 << 20, 4096
PR_SET_PDEATHSIG = 1


def libc(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


class Server:
    """Serves the file in a process of its own. `Disk.call` invokes the methods up to `serve`."""

    def __init__(self, fuse, image):
        self.fuse = fuse
        self.image = image
        self.unflushed = []  # the position, old bytes and new bytes of each write
        self.stalled = []  # requests that wait for the cut
        self.flushes_left = None
        self.is_stalled = False
        self.has_power = True
        self.ignores_flushes = False

    def ignore_flushes(self):
        self.ignores_flushes = True

    def stall_after(self, flushes):
        """Makes a later flush slow, so that the cut finds writes in the cache, and a node can respond too early."""
        self.flushes_left = flushes

    def stall(self):
        self.is_stalled = True

    def cut(self, seed, share_kept):
        """Keeps that share of the cache, and fails all requests from now on. Returns how many bytes it lost."""
        chance = random.Random(seed)
        unit = chance.choice([512, PAGE_BYTES, WRITE_BYTES_MAX])
        for position, old, _ in reversed(self.unflushed):
            os.pwrite(self.image, old, position)
        lost_bytes = 0
        for position, _, new in self.unflushed:
            step = unit if position >= PAGE_BYTES else len(new)  # ext4 does not survive a torn superblock
            for start in range(0, len(new), step):
                piece = new[start : start + step]
                if chance.random() < share_kept:
                    os.pwrite(self.image, piece, position + start)
                else:
                    lost_bytes += len(piece)
        self.unflushed.clear()
        self.has_power = False
        self.is_stalled = False
        self.flushes_left = None
        while self.stalled:
            self.handle(self.stalled.pop(0))
        return lost_bytes

    def power_on(self):
        self.has_power = True

    def serve(self, control, outer_mounts):
        os.setsid()  # Ctrl-C is for the parent, which cleans up in order
        libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        # The last process to leave a mount namespace unmounts it. If that were this one, it would wait for itself.
        libc("setns", outer_mounts, 0)
        buffer = memoryview(bytearray(WRITE_BYTES_MAX + PAGE_BYTES))
        while True:
            if control in select.select([control, self.fuse], [], [])[0]:
                method, arguments = control.recv()
                control.send(getattr(self, method)(*arguments))
            else:
                self.handle(bytes(buffer[: os.readv(self.fuse, [buffer])]))

    def handle(self, request):
        _, opcode, unique = struct.unpack_from("IIQ", request)
        if opcode in UNANSWERED:
            return
        if opcode == FSYNC and self.flushes_left is not None:
            self.is_stalled |= self.flushes_left == 0
            self.flushes_left -= 1
        is_io = opcode in (READ, WRITE, FSYNC)
        if is_io and self.is_stalled:
            self.stalled.append(request)
            return
        if is_io and not self.has_power:
            error, reply = errno.EIO, b""
        else:
            reply = self.perform(opcode, request[HEADER_BYTES:])
            error, reply = (errno.ENOSYS, b"") if reply is None else (0, reply)
        os.writev(self.fuse, [struct.pack("IiQ", 16 + len(reply), -error, unique), reply])

    def perform(self, opcode, body):
        if opcode == READ:
            _, position, size = struct.unpack_from("QQI", body)
            return os.pread(self.image, size, position)
        if opcode == WRITE:
            _, position, size = struct.unpack_from("QQI", body)
            new = body[WRITE_HEADER_BYTES:]
            self.unflushed.append((position, os.pread(self.image, size, position), new))
            return struct.pack("I4x", os.pwrite(self.image, new, position))
        if opcode == FSYNC:
            if not self.ignores_flushes:
                self.unflushed.clear()
            return b""
        if opcode == GETATTR:
            size = os.fstat(self.image).st_size
            return struct.pack("Q8xQQ44xII20x", 3600, 1, size, stat.S_IFREG | 0o600, 1)
        return {
            INIT: struct.pack(
                "4I4xIIH34x", 7, 31, 0, BIG_WRITES | MAX_PAGES, WRITE_BYTES_MAX, 1, WRITE_BYTES_MAX // PAGE_BYTES
            ),
            OPEN: struct.pack("8xI4x", FOPEN_DIRECT_IO),
            STATFS: bytes(80),
            FLUSH: b"",  # a close, not a sync
            RELEASE: b"",
        }.get(opcode)


class Disk:
    """Presents the file `image` at `path`. `outer_mounts` is the descriptor of another mount namespace."""

    def __init__(self, image, path, outer_mounts):
        self.path = path
        path.touch()
        with open("/dev/fuse", "r+b", buffering=0) as fuse, open(image, "r+b", buffering=0) as contents:
            options = f"fd={fuse.fileno()},rootmode={stat.S_IFREG:o},user_id=0,group_id=0"
            libc("mount", b"balsa-power", bytes(path), b"fuse", 0, options.encode())
            self.control, theirs = multiprocessing.Pipe()
            server = Server(fuse.fileno(), contents.fileno())
            self.process = multiprocessing.get_context("fork").Process(target=server.serve, args=(theirs, outer_mounts))
            self.process.start()
            theirs.close()

    def call(self, method, *arguments):
        self.control.send((method, arguments))
        return self.control.recv()

    def close(self):
        """Fails all requests, also the stalled ones."""
        self.process.kill()
        self.process.join()
