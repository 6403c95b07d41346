package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

// Earlier releases were packaged as "shepherd", which in Debian 13 is GNU Shepherd, with its own
// /usr/bin/shepherd. Only the version tells the two apart. The conflict must not cover ours: dpkg
// would run that package's removal script, which stops the pods, before any script of this one.
// Instead, this package overwrites all its files, and dpkg drops it without that script. So every
// path that it had must stay in this package.
const (
	packageName = "shepherd-cluster"
	formerName  = "shepherd"
	lastFormer  = "1.0.0" // ours were 0.1.0~DATE; Debian's are 1.0.x with a revision
)

// formerPages are the manual's files in that package. One that the manual no longer has is a link to its index.
var formerPages = strings.Fields(`admission.md aggregation.md alerts.yaml benchmarks.md configuration.md custom-resources.md
	dashboard.md dashboard.png drills.md hosts.md images.md install.md kubernetes.md metrics.md monitoring.md networking.md partitions.md
	pods.md recovery.md security.md servers.md settings.md sizing.md sizing.svg storage.md troubleshooting.md upgrade.md`)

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
	forDeb.Replaces, forDeb.Conflicts = []string{fmt.Sprintf("%s (<= %s)", formerName, lastFormer)}, []string{fmt.Sprintf("%s (>> %s)", formerName, lastFormer)}
	forRPM.Replaces, forRPM.Conflicts = []string{formerName + " <= " + lastFormer}, []string{formerName + " > " + lastFormer}
	forRPM.Scripts.PreInstall, forRPM.RPM.Scripts.PostTrans = "scripts/tools/dist/rpm-preinstall", "scripts/tools/dist/rpm-posttrans"
	// The files keep their names, by which earlier releases' `sheepctl cluster upgrade` finds them.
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
	for _, page := range formerPages {
		if !slices.Contains(r.docs, manual+"/"+page) {
			info.Contents = append(info.Contents, &files.Content{Source: "README.md", Destination: "/usr/share/doc/shepherd/" + page, Type: files.TypeSymlink, FileInfo: &files.ContentFileInfo{MTime: r.time}})
		}
	}
	for _, dir := range []string{"/usr/share/shepherd", "/usr/share/doc/shepherd", "/usr/share/doc/shepherd/how-to"} {
		info.Contents = append(info.Contents, &files.Content{Destination: dir, Type: files.TypeDir})
	}
	info.Scripts = nfpm.Scripts{PostInstall: "scripts/tools/dist/postinstall", PreRemove: "scripts/tools/dist/preremove", PostRemove: "scripts/tools/dist/postremove"}
	info.Deb.Compression, info.RPM.Compression, info.RPM.BuildHost = "zstd", "zstd", "localhost"
	info.Recommends = []string{"ca-certificates", "restic"} // for registries, and for volume backups
	return nfpm.WithDefaults(info)
}
