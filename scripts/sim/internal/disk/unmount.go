package disk

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"strings"
)

const (
	// detached is where an unmounted directory lives on. Only its open descriptors lead there.
	detached = "/detached"
	fstab    = "/etc/fstab"
)

// Unmount is `umount -l` of a file system on dir that fstab lists. remount undoes it, and returns
// what was written to the bare mount point. It is nil if dir is missing or unmounted already.
func (d *Disk) Unmount(dir string) (remount func() (strays []string, err error), err error) {
	root := d.live[dir]
	if root == nil || d.live[detached] != nil {
		return nil, nil
	}
	bare, table := &inode{mode: root.mode}, &inode{mode: 0o644, data: []byte("/dev/sdb " + dir + " ext4 nofail\n")}
	err = errors.Join(os.Rename(d.Path(dir), d.Path(detached)), os.Mkdir(d.Path(dir), 0o700), os.WriteFile(d.Path(fstab), table.data, 0o644))
	d.rename(dir, detached)
	d.change(func(t tree) { t[dir], t[fstab] = bare, table })
	d.commit(len(d.journal))
	return func() ([]string, error) {
		if d.live[fstab] != table { // the disk was wiped
			return nil, nil
		}
		return d.remount(dir)
	}, err
}

func (d *Disk) remount(dir string) (strays []string, err error) {
	strays, err = fs.Glob(os.DirFS(d.Path(dir)), "*")
	err = errors.Join(err, os.RemoveAll(d.Path(dir)), os.Rename(d.Path(detached), d.Path(dir)), os.Remove(d.Path(fstab)))
	d.change(func(t tree) {
		maps.DeleteFunc(t, func(path string, _ *inode) bool { return path == fstab || strings.HasPrefix(path, dir+"/") })
	})
	d.rename(detached, dir)
	d.commit(len(d.journal))
	return strays, err
}

// rename changes the model. Open descriptors follow their files.
func (d *Disk) rename(from, to string) {
	d.change(func(t tree) { t.rename(from, to) })
	for _, f := range d.files {
		if strings.HasPrefix(f.path+"/", from+"/") {
			f.path = to + f.path[len(from):]
		}
	}
}
