package csidriver

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// fixture has the volume "a" of Attaching and "d" of Direct. A running pod on n1 uses both.
type fixture struct {
	*Storage
	t       *testing.T
	pod     Pod
	running map[Pod]bool
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, pod: Pod{"n1", "uid"}, running: map[Pod]bool{{"n1", "uid"}: true}}
	f.Storage = NewStorage(trace.New(io.Discard), func() map[Pod]bool { return f.running })
	f.create("a", Attaching)
	f.create("d", Direct)
	f.must(f.attach("a", "n1"))
	f.use("a", f.pod)
	f.use("d", f.pod)
	return f
}

func (f *fixture) must(err error) {
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) use(volume string, pod Pod) { f.must(f.mount(&mount{Pod: pod, volume: volume})) }

func TestOneMount(t *testing.T) {
	other := Pod{"n2", "other"}
	for name, c := range map[string]struct {
		steps func(*fixture)
		want  string
	}{
		"two attachments":        {func(f *fixture) { f.must(f.attach("a", "n2")) }, "a is attached to [n1 n2]"},
		"two mounts":             {func(f *fixture) { f.use("d", other) }, "d is mounted on n1 and on n2"},
		"detach under a pod":     {func(f *fixture) { f.detach("a", "n1") }, "while pod uid runs"},
		"deletion in use":        {func(f *fixture) { f.delete("d") }, "d is deleted"},
		"start without a volume": {func(f *fixture) { f.Started(other) }, "without a usable mount"},
		"start on a stale mount": {func(f *fixture) {
			f.unmount(f.mounts[1])
			clear(f.running)
			f.detach("a", "n1")
			f.must(f.attach("a", "n1"))
			f.Started(f.pod)
		}, "without a usable mount"},
		"move after a power cut": {func(f *fixture) { f.PowerCut("n1"); f.use("d", other); f.Started(other) }, ""},
		"move after fencing": {func(f *fixture) {
			clear(f.running)
			f.detach("a", "n1")
			f.must(f.attach("a", "n2"))
			f.use("a", other)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			c.steps(f)
			if got := strings.Join(f.trace.Result().Problems, "\n"); !strings.Contains(got, c.want) || c.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestLeaks(t *testing.T) {
	f := newFixture(t)
	f.must(f.Leaks(func(string) bool { return true }))
	clear(f.running)
	got := fmt.Sprint(f.Leaks(func(name string) bool { return name == "a" }))
	for _, want := range []string{"d has no PersistentVolume", "a stays attached to n1", "a stays mounted on n1", "d stays mounted on n1"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
}
