package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// newModule makes a project of some files, and enters it.
func newModule(t *testing.T, files map[string]string) {
	t.Helper()
	t.Chdir(t.TempDir())
	write(t, "go.mod", "module "+strings.TrimSuffix(module, "/")+"\n\ngo 1.26\n")
	for path, text := range files {
		write(t, path, text)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), 0o755))
}

func TestWhichChangesRerunATest(t *testing.T) {
	const unitTests = `package unit
		import _ "` + module + `lib"
		func TestPlain() { first() }
		func TestTool() { Program("tool"); Fetched("forge/x/y"); Getenv("TIERS_SETTING") }
		func TestWide() { helper() }
		func helper() { Open(top) }
		const top = "../x"
		`
	files := map[string]string{
		"lib/lib.go":     `package lib; import _ "` + module + `base"`,
		"base/base.go":   "package base",
		"other/other.go": "package other",
		"unit/a_test.go": unitTests,
		"slow/a_test.go": `package slow
			//gate:builds other

			func TestMain() { Command("go", "build") }
			func TestBuild() {}
			func TestPage() { follow("how-to/a.md") }`,
	}
	edit := func(path, text string) func(*testing.T) { return func(t *testing.T) { write(t, path, text) } }
	editTests := func(from, to string) func(*testing.T) {
		return edit("unit/a_test.go", strings.Replace(unitTests, from, to, 1))
	}
	const all = "Build Page Plain Tool Wide"
	for name, c := range map[string]struct {
		change func(*testing.T)
		want   string
	}{
		"another checkout":   {func(t *testing.T) { newModule(t, files) }, ""},
		"a build":            {edit("dist/web", "x"), ""},
		"a log":              {edit("test.log", "x"), ""},
		"a README":           {edit("lib/README.md", "x"), "Wide"},
		"a followed page":    {edit("cmd/docs/how-to/a.md", "x"), "Page Wide"},
		"an indirect import": {edit("base/base.go", "package base // x"), all},
		"a removed file":     {func(t *testing.T) { must(t, os.Remove("base/base.go")) }, all},
		"an embedded file":   {edit("base/static/x", "x"), all},
		"a dependency":       {edit("go.sum", "x"), all},
		"unlinked code":      {edit("other/other.go", "package other // x"), "Build Page Wide"},
		"an import's tests":  {edit("lib/a_test.go", "package lib"), "Wide"},
		"tests it builds":    {edit("other/a_test.go", "package other"), "Build Page Wide"},
		"testdata":           {edit("unit/testdata/x.md", "x"), "Plain Tool Wide"},
		"one test":           {editTests("first", "second"), "Plain Wide"},
		"a helper":           {editTests("Open", "Stat"), "Plain Tool Wide"},
		"a program":          {edit("bin/tool", "x"), "Tool"},
		"a download":         {edit("bin/cache/shepherd/forge/x/y", "x"), "Tool"},
		"the environment":    {func(t *testing.T) { t.Setenv("TIERS_SETTING", "1") }, "Tool"},
	} {
		t.Run(name, func(t *testing.T) {
			newModule(t, files)
			t.Setenv("PATH", "bin")
			write(t, "bin/cache/shepherd/forge/other", "")
			cache, err := filepath.Abs("bin/cache")
			must(t, err)
			t.Setenv("XDG_CACHE_HOME", cache)
			units := func() []*unit {
				p, err := readProject()
				must(t, err)
				return p.newJob(tier{packages: "./..."}).units
			}
			before := units()
			c.change(t)
			var changed []string
			for i, u := range units() {
				if u.result.Key != before[i].result.Key {
					changed = append(changed, strings.TrimPrefix(u.test, "Test"))
				}
			}
			if got := strings.Join(changed, " "); got != c.want {
				t.Errorf("reruns %q, want %q", got, c.want)
			}
		})
	}
}

func TestMarksWithoutAnEffectAreRefused(t *testing.T) {
	for _, code := range []string{
		"//gate:cl\nfunc TestA() {}",
		"//gate:ci\n\nfunc TestA() {}",
		"//gate:ci\nfunc helper() {}",
	} {
		newModule(t, map[string]string{"a/a_test.go": "package a\n" + code})
		if _, err := readProject(); err == nil || !strings.Contains(err.Error(), "has no effect") {
			t.Errorf("%q: got %v", code, err)
		}
	}
}
