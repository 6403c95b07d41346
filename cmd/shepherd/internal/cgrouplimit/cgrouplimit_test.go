package cgrouplimit

import (
	"testing"
	"testing/fstest"
)

const (
	v2Mount = "30 1 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
	hybrid  = "31 1 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n32 1 0:28 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n" +
		"33 1 0:29 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
)

func TestRead(t *testing.T) {
	for name, c := range map[string]struct {
		groups, mounts string
		files          map[string]string // below /sys/fs/cgroup
		want           int64
		fails          bool
	}{
		"v2":              {"0::/a/b\n", v2Mount, map[string]string{"a/b/memory.max": "1000\n", "a/b/memory.high": "max\n"}, 1000, false},
		"v2, a slice's":   {"0::/a/b\n", v2Mount, map[string]string{"a/b/memory.max": "max\n", "a/memory.max": "700\n"}, 700, false},
		"v2, high":        {"0::/a\n", v2Mount, map[string]string{"a/memory.max": "1000\n", "a/memory.high": "800\n"}, 800, false},
		"v2, none":        {"0::/a\n", v2Mount, map[string]string{"a/memory.max": "max\n", "other/memory.max": "5\n"}, None, false},
		"v2, namespace":   {"0::/\n", v2Mount, map[string]string{"memory.max": "900\n"}, 900, false},
		"v2, moved away":  {"0::/../x\n", v2Mount, map[string]string{"memory.max": "900\n"}, None, false},
		"v2, unreadable":  {"0::/\n", v2Mount, map[string]string{"memory.max": "much\n"}, None, true},
		"v1 beside v2":    {"4:memory:/a\n1:cpu:/b\n0::/c\n", hybrid, map[string]string{"memory/a/memory.stat": "rss 1\nhierarchical_memory_limit 600\n"}, 600, false},
		"v1, a container": {"4:memory:/docker/x y\n", `33 1 0:29 /docker/x\040y /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory`, map[string]string{"memory/memory.stat": "hierarchical_memory_limit 500\n"}, 500, false},
		"not mounted":     {"4:memory:/a\n", "", nil, None, false},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}, "proc/self/mountinfo": {Data: []byte(c.mounts)}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got, err := Read(root); got != (Limits{Memory: c.want}) || (err != nil) != c.fails {
			t.Errorf("%s: got %+v, %v; want %d", name, got, err, c.want)
		}
	}
}

func TestCPUQuota(t *testing.T) {
	for _, c := range []struct {
		groups, mounts, file, text string
		want                       bool
	}{
		{"0::/a/b\n", v2Mount, "a/cpu.max", "50000 100000\n", true},
		{"0::/a/b\n", v2Mount, "a/b/cpu.max", "max 100000\n", false},
		{"4:memory:/a\n1:cpu,cpuacct:/b/c\n0::/c\n", hybrid, "cpu/b/cpu.cfs_quota_us", "10000\n", true},
		{"4:memory:/a\n1:cpu:/b\n0::/c\n", hybrid, "cpu/b/cpu.cfs_quota_us", "-1\n", false},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}, "proc/self/mountinfo": {Data: []byte(c.mounts)}, "sys/fs/cgroup/" + c.file: {Data: []byte(c.text)}}
		if got, err := Read(root); got.CPUQuota != c.want || err != nil {
			t.Errorf("%s with %q: got %+v, %v", c.file, c.text, got, err)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add("4:memory:/a\n0::/c\n", hybrid, "1\n")
	f.Add("0::/\n", v2Mount, "max\n")
	f.Fuzz(func(t *testing.T, groups, mounts, limit string) {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(groups)}, "proc/self/mountinfo": {Data: []byte(mounts)}, "sys/fs/cgroup/memory.max": {Data: []byte(limit)}}
		if got, err := Read(root); got.Memory < 0 || err != nil && got.Memory != None {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}
