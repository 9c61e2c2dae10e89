"""A node's own disk: an ext4 or XFS file system on a loop device over a file that grows as it is filled.

What it can do that a directory cannot: be full, fail, and lose power with all that was not synced.
"""
import atexit
import errno
import fcntl
import os
import struct
import subprocess

from .wait import until

# XFS uses the same request and flag.
EXT4_IOC_SHUTDOWN = 0x8004587D
# Not even the journal is written out: what is not on the disk at this moment never will be.
NOLOGFLUSH = 2


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, f"{' '.join(map(str, command))}: {done.stderr}"


class Disk:
    def __init__(self, where, megabytes=1024, file_system="ext4"):
        self.image, self.root = where.with_suffix(".img"), where
        self.path = where / "data"  # the root holds lost+found, which is nobody's
        self.mounted = False
        with open(self.image, "wb") as image:
            image.truncate(megabytes << 20)
        # Without blocks that only root may fill: nodes are root here.
        options = ["-F", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1"] if file_system == "ext4" else []
        run(f"mkfs.{file_system}", "-q", *options, self.image)
        where.mkdir(parents=True)
        atexit.register(self.end)
        self.mount()
        self.path.mkdir()

    def mount(self):
        run("mount", "-o", "loop", self.image, self.root)
        self.mounted = True

    def unmount(self):
        """Once nobody uses it any more: a process that was killed lets go of its files a moment later."""

        def done():
            return subprocess.run(["umount", self.root], capture_output=True).returncode == 0

        until(f"{self.root} is unmounted", done)
        self.mounted = False

    def shut_down(self):
        """Nothing reaches the disk any more, from now on: what was written and not synced is lost. Writes fail."""
        at = os.open(self.root, os.O_RDONLY)
        try:
            fcntl.ioctl(at, EXT4_IOC_SHUTDOWN, struct.pack("I", NOLOGFLUSH))
        finally:
            os.close(at)

    def come_back(self):
        """After `shut_down`, once nobody uses it: with what had reached it."""
        self.unmount()
        # Another test's container has a copy of every mount. Until it exits, `mount` would return the file system that was shut down.
        until(f"{self.image} is detached", lambda: not subprocess.check_output(["losetup", "--associated", self.image]), 300)
        self.mount()

    def fill(self, leave=0):
        """Takes all of the space but `leave` bytes."""
        with open(self.root / "ballast", "wb") as ballast:
            free = os.statvfs(self.root)
            try:
                os.posix_fallocate(ballast.fileno(), 0, max(1, free.f_bavail * free.f_frsize - leave - (64 << 10)))
                # Behind that: what is only taken need not be written, and keeps the disk from nobody.
                os.lseek(ballast.fileno(), 0, os.SEEK_END)
                while not leave:
                    os.write(ballast.fileno(), b"\0" * 4096)
            except OSError as e:
                if e.errno != errno.ENOSPC:
                    raise

    def fill_last_block(self) -> None:
        """Takes every block that is free now. Unlike `fill`, it keeps what earlier calls took."""
        with open(os.open(self.root / "ballast", os.O_WRONLY | os.O_CREAT), "wb") as ballast:
            end, step = os.fstat(ballast.fileno()).st_size, self.image.stat().st_size
            while step >= 1024:
                try:
                    os.posix_fallocate(ballast.fileno(), end, step)
                    end += step
                except OSError as e:
                    if e.errno != errno.ENOSPC:
                        raise
                    step = step // 2048 * 1024

    def empty(self):
        """Gives back what `fill` took."""
        (self.root / "ballast").unlink(missing_ok=True)

    def end(self):
        """The image goes as well."""
        if self.mounted:
            subprocess.run(["umount", "-l", self.root], capture_output=True)
            self.mounted = False
        self.image.unlink(missing_ok=True)


class ThinDisk(Disk):
    """A thinly provisioned volume: while its pool is exhausted, the write-back of a block that was never written fails."""

    # The smallest XFS has 300 MB.
    MEGABYTES = 320

    def __init__(self, directory, file_system):
        self.pool = directory / "pool"
        self.pool.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={self.MEGABYTES + 4}m", "none", self.pool)
        super().__init__(self.pool / "disk", self.MEGABYTES, file_system)
        self.unmount()
        # Only free data blocks become unallocated again, so the file system's own journal keeps working.
        run("fallocate", "-l", f"{self.MEGABYTES}m", self.image)
        run("mount", "-o", "loop,noinit_itable" if file_system == "ext4" else "loop", self.image, self.root)
        self.mounted = True

    def settle(self):
        """Writes everything out, and returns the free blocks to the pool."""
        run("sync", "-f", self.root)
        run("fstrim", self.root)

    def exhaust_pool(self, settles=True):
        if settles:
            self.settle()
        with open(self.pool / "filler", "wb") as filler:
            subprocess.run(["cat", "/dev/zero"], stdout=filler, stderr=subprocess.DEVNULL, check=False)

    def extend_pool(self):
        (self.pool / "filler").unlink()

    def end(self):
        super().end()
        if self.pool.is_mount():
            run("umount", "-l", self.pool)
