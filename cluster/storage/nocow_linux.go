package storage

import (
	"os"

	"golang.org/x/sys/unix"
)

// noCopyOnWrite is FS_NOCOW_FL, the attribute of `chattr +C`.
const noCopyOnWrite = 0x00800000

// overwriteInPlace makes Btrfs overwrite a file's blocks, which it can do on a full disk. It may empty the file,
// because only an empty one takes the attribute. Btrfs then keeps no checksums for the file, but a journal has its own.
//
// If Btrfs refuses the attribute, as it does on a zoned device, the file works as before, and refused says why.
func overwriteInPlace(f *os.File) (refused, err error) {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil || uint32(fs.Type) != unix.BTRFS_SUPER_MAGIC {
		return nil, nil
	}
	return setNoCopyOnWrite(f)
}

func setNoCopyOnWrite(f *os.File) (refused, err error) {
	flags, refused := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if refused != nil || flags&noCopyOnWrite != 0 {
		return refused, nil
	}
	if err := f.Truncate(0); err != nil {
		return nil, err
	}
	const compress = 0x00000004 // FS_COMPR_FL is inherited from the directory, and excludes the attribute
	flags &^= compress
	if refused := unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags)); refused != nil {
		return refused, nil
	}
	return unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags|noCopyOnWrite)), nil
}
