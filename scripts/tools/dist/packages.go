package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

// In Debian 13, the package "shepherd" is GNU Shepherd, with its own /usr/bin/shepherd. The package of v0.3.0 had
// that name too, and only the version tells the two apart. The conflict must not cover ours: apt would remove it,
// and its removal script stops the pods. Without a conflict, the package managers refuse to overwrite its files.
const (
	packageName = "shepherd-cluster"
	gnuName     = "shepherd"
	belowGNU    = "1.0.0" // ours were 0.1.0~DATE; Debian's are 1.0.x with a revision
)

// preinstall refuses a server of a release before the last one.
const preinstall = "cmd/systemd/preinstall"

func (r release) packages() error {
	units, err := os.MkdirTemp(r.bin, "units")
	if err != nil {
		return err
	}
	for _, name := range []string{"shepherd-server.service", "shepherd-agent.service"} {
		unit, err := os.ReadFile("cmd/systemd/" + name)
		if err == nil {
			err = os.WriteFile(filepath.Join(units, name), bytes.ReplaceAll(unit, []byte("@PREFIX@"), []byte("/usr")), 0o644)
		}
		if err != nil {
			return err
		}
	}
	forDeb, forRPM := r.describe(units), r.describe(units)
	forDeb.Conflicts = []string{fmt.Sprintf("%s (>> %s)", gnuName, belowGNU)}
	forRPM.Conflicts = []string{gnuName + " > " + belowGNU}
	return errors.Join(
		r.write("deb", func(w io.Writer) error { return deb.Default.Package(forDeb, w) }),
		r.write("rpm", func(w io.Writer) error { return rpm.DefaultRPM.Package(forRPM, w) }))
}

// describe puts no file into /etc: `shepherd install` writes those, and dpkg would ask about them.
func (r release) describe(units string) *nfpm.Info {
	info := &nfpm.Info{
		Name: packageName, Version: r.version, Platform: r.os, Arch: r.arch, MTime: r.time, Section: "admin",
		Maintainer: "The Shepherd project", Homepage: homepage,
		Description: "Highly available container control plane with the Kubernetes API",
	}
	add := func(pattern, dir string, mode fs.FileMode) {
		info.Contents = append(info.Contents, &files.Content{Source: pattern, Destination: dir, FileInfo: &files.ContentFileInfo{Mode: mode, MTime: r.time}})
	}
	add(r.bin+"/she*", "/usr/bin/", 0o755)
	add(units+"/*", "/usr/lib/systemd/system/", 0o644)
	add("cmd/systemd/*.yaml", "/usr/share/shepherd/", 0o644)
	add(r.staged(noticesFile), "/usr/share/doc/shepherd/", 0o644)
	add(r.staged(manual)+"/*.*", "/usr/share/doc/shepherd/", 0o644)
	add(r.staged(manual)+"/how-to/*", "/usr/share/doc/shepherd/how-to/", 0o644)
	for _, dir := range []string{"/usr/share/shepherd", "/usr/share/doc/shepherd", "/usr/share/doc/shepherd/how-to"} {
		info.Contents = append(info.Contents, &files.Content{Destination: dir, Type: files.TypeDir})
	}
	info.Scripts = nfpm.Scripts{
		PreInstall: preinstall, PostInstall: "scripts/tools/dist/postinstall",
		PreRemove: "scripts/tools/dist/preremove", PostRemove: "scripts/tools/dist/postremove",
	}
	info.Deb.Compression, info.RPM.Compression, info.RPM.BuildHost = "zstd", "zstd", "localhost"
	info.Recommends = []string{"ca-certificates", "restic"} // for registries, and for volume backups
	return nfpm.WithDefaults(info)
}
