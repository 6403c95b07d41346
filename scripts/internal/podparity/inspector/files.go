package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/internal/podparity/protocol"
)

// maxContent is the size up to which a file's content is reported.
const maxContent = 2000

// generation matches the directory with the current files of a ConfigMap or Secret, as the kubelet names it.
var generation = regexp.MustCompile(`\.\.\d{4}(_\d\d){5}\.\d+`)

// lookAtMounts leaves out most of /proc and /sys, which depend on the kernel. Package containers compares those.
func lookAtMounts(facts protocol.Facts) {
	for line := range strings.Lines(read("/proc/self/mountinfo")) {
		own, super, _ := strings.Cut(line, " - ")
		mount, filesystem := strings.Fields(own), strings.Fields(super)
		if len(mount) < 6 || len(filesystem) < 3 {
			facts["mountinfo"] = line
			continue
		}
		point, options, kind := mount[4], strings.Split(mount[5], ","), filesystem[0]
		if strings.HasPrefix(point, "/sys/") || strings.HasPrefix(point, "/proc/") && point != "/proc/sys" && point != "/proc/cpuinfo" {
			continue
		}
		if point != "/" && !slices.Contains([]string{"tmpfs", "ramfs", "proc", "sysfs", "devpts", "mqueue"}, kind) {
			kind = "disk"
		}
		var size, swap string
		var st unix.Statfs_t
		if kind == "tmpfs" && unix.Statfs(point, &st) == nil {
			size = fmt.Sprint(int64(st.Blocks) * st.Bsize)
			swap = fmt.Sprint(strings.Contains(filesystem[2], "noswap"))
		}
		var propagation []string
		for _, field := range mount[6:] {
			propagation = append(propagation, strings.TrimRight(field, ":0123456789"))
		}
		access := options[0]
		flags := slices.DeleteFunc(options, func(o string) bool { return o != "nosuid" && o != "nodev" && o != "noexec" })
		for name, value := range map[string]string{
			"mount": access, "filesystem": kind, "flags": strings.Join(flags, ","), "size": size, "noswap": swap,
			"propagation": strings.Join(propagation, ","),
		} {
			delete(facts, name+" "+point) // of a mount that this one hides
			if value != "" {
				facts[name+" "+point] = value
			}
		}
	}
}

func lookAtFiles(facts protocol.Facts) {
	check(filepath.WalkDir("/", func(path string, _ fs.DirEntry, err error) error {
		if path == "/proc" || path == "/sys" || path == "/dev" {
			return fs.SkipDir
		}
		if err != nil {
			facts["content "+generation.ReplaceAllString(path, "..TIME")] = result(err)
		} else {
			lookAtFile(facts, path)
		}
		return nil
	}))
	for _, name := range strings.Fields("console fd mqueue null ptmx shm stdin termination-log tty urandom") {
		lookAtFile(facts, "/dev/"+name)
	}
}

func lookAtFile(facts protocol.Facts, path string) {
	name := generation.ReplaceAllString(path, "..TIME")
	info, err := os.Lstat(path)
	if err != nil {
		facts["file "+name] = result(err)
		return
	}
	st := info.Sys().(*syscall.Stat_t)
	facts["file "+name] = fmt.Sprintf("%c %o %d:%d", info.Mode().Type().String()[0], st.Mode&0o7777, st.Uid, st.Gid)
	if info.Mode().Type() == fs.ModeSymlink {
		facts["file "+name] = "link " + generation.ReplaceAllString(readLink(path), "..TIME")
		return
	}
	if unix.Access(path, unix.W_OK) == nil {
		facts["writable "+name] = "true"
	}
	if !info.Mode().IsRegular() {
		return
	}
	if st.Nlink > 1 {
		facts["links "+name] = fmt.Sprint(st.Nlink)
	}
	if filepath.Base(path) == "ca.crt" { // each cluster has its own
		facts["content "+name], _, _ = strings.Cut(read(path), "\n")
	} else if info.Size() <= maxContent {
		facts["content "+name] = content(path)
	}
}

// content returns a file's text, or the claims of a token.
func content(path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		return result(err)
	}
	text := string(data)
	if parts := strings.Split(text, "."); len(parts) == 3 && strings.HasPrefix(text, "eyJ") {
		var claims struct {
			Sub      string
			Aud      any
			Exp, Iat int64
		}
		payload, err := base64.RawURLEncoding.DecodeString(parts[1])
		check(err)
		check(json.Unmarshal(payload, &claims))
		return fmt.Sprintf("token of %s for %v, valid for %d s", claims.Sub, claims.Aud, claims.Exp-claims.Iat)
	}
	return text
}
