package description

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// cluster has servers and nodes with one letter as their names, at 10.0.0.LETTER.
func cluster(servers, nodes string, inspected ...Machine) Observation {
	o := Observation{Machines: inspected}
	for _, name := range strings.Split(servers, "") {
		o.Members = append(o.Members, wire.Member{Name: name, Address: "10.0.0." + name + ":9876"})
	}
	for _, name := range strings.Split(nodes, "") {
		o.Nodes = append(o.Nodes, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name},
			Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0." + name}}}})
	}
	return o
}

func both(ssh, name string, server layout.Settings) Machine {
	return Machine{SSH: ssh, Services: map[layout.Role]Service{layout.Server: {Name: name, Settings: server}, layout.Agent: {Name: name}}}
}

func TestUpdated(t *testing.T) {
	grace := layout.Settings{"eviction-grace": {"2m"}}
	first := func() *Description {
		return (*Description)(nil).Updated(cluster("a", "ab", both("admin@a", "a", grace), Machine{SSH: "b", Services: map[layout.Role]Service{layout.Agent: {Name: "b"}}}))
	}
	named := func(o Observation) Observation {
		o.Named = true
		return o
	}
	const settings = "server-settings:\n  eviction-grace: 2m\n"
	for name, c := range map[string]struct {
		seen     Observation
		revision int64
		file     string
	}{
		"nothing inspected":      {cluster("a", "ab"), 1, "machines: [admin@a]\nworkers: [b]\n" + settings},
		"a discovered address":   {cluster("a", "ab", both("10.0.0.a", "a", grace)), 1, "machines: [admin@a]\nworkers: [b]\n" + settings},
		"an address of the user": {named(cluster("a", "ab", both("alias", "a", grace))), 1, "machines: [alias]\nworkers: [b]\n" + settings},
		"another spelling": {cluster("a", "ab", both("a", "a", layout.Settings{"eviction-grace": {"120s"}})), 1,
			"machines: [admin@a]\nworkers: [b]\nserver-settings:\n  eviction-grace: 120s\n"},
		"a removed setting": {cluster("a", "ab", both("a", "a", nil)), 2, "machines: [admin@a]\nworkers: [b]\n"},
		"a file claims a setting": {cluster("a", "ab", Machine{Services: map[layout.Role]Service{layout.Server: {Name: "a", Settings: grace, Declared: grace.Keys()}}}), 2,
			"machines: [admin@a]\nworkers: [b]\n" + settings},
		"a removed node": {cluster("a", "a"), 2, "machines: [admin@a]\n" + settings},
		"a removed role": {cluster("a", "b"), 2, "servers: [admin@a]\nworkers: [b]\n" + settings},
		"a new role":     {cluster("ab", "ab", both("b", "b", grace)), 2, "servers: [admin@a, b]\nworkers: [admin@a, b]\n" + settings},
		"a restore":      {cluster("e", "e", both("e", "e", grace)), 2, "machines: [e]\n" + settings},
		"a join without SSH": {cluster("a", "abc"), 2, "machines: [admin@a]\nworkers: [b, 10.0.0.c]\n" + settings +
			"# The settings of agent \"c\" are unknown. `sheepctl cluster describe -f FILE` reads them over SSH.\n"},
	} {
		d := first()
		if got, want := d.Updated(c.seen).File(), revisionLine(c.revision)+"\n"+c.file; got != want {
			t.Errorf("%s: got\n%swant\n%s", name, got, want)
		}
		if !reflect.DeepEqual(d, first()) {
			t.Errorf("%s: the old description has changed: %+v", name, d)
		}
	}
}

func TestSecret(t *testing.T) {
	d := (*Description)(nil).Updated(cluster("a", "a", both("a", "a", layout.Settings{"vip": {"10.0.0.50"}})))
	secret, err := d.Secret()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := From([]corev1.Secret{{}, *secret}); err != nil || !reflect.DeepEqual(got, d) {
		t.Errorf("got %+v, %v; want %+v", got, err, d)
	}
	secret.Data = nil
	if _, err := From([]corev1.Secret{*secret}); err == nil || !strings.Contains(err.Error(), "delete it") {
		t.Errorf("an empty Secret: %v, want the remedy", err)
	}
	secret.Namespace = "tenant"
	if got, err := From([]corev1.Secret{*secret}); got != nil || err != nil {
		t.Errorf("a tenant's Secret: got %v, %v; want none", got, err)
	}
}

func TestSetRevision(t *testing.T) {
	line := revisionLine(10)
	for before, want := range map[string]string{
		"# ours\nmachines: [a] # rack\n":              "# ours\nmachines: [a] # rack\n" + line + "\n",
		"machines: [a]":                               "machines: [a]\n" + line + "\n",
		"\ufeffmachines: [a]\r\n":                     "\ufeffmachines: [a]\r\n" + line + "\r\n",
		"\ufeff#cluster revision: 9\r\nmachines: [a]": "\ufeff#cluster revision: 10\r\nmachines: [a]",
		"a: b\n # cluster revision: 100 mine\nc: d\n": "a: b\n # cluster revision: 10 mine\nc: d\n",
		` {"machines": ["a"]}`:                        "",
		"\xff\xfea\x00:\x00":                          "",
	} {
		file, link := filepath.Join(t.TempDir(), "file"), filepath.Join(t.TempDir(), "link")
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(file, link); err != nil {
			t.Fatal(err)
		}
		set, err := SetRevision(link, 10)
		if err != nil || set != (want != "") {
			t.Errorf("%q: set = %v, %v", before, set, err)
		}
		revision := int64(10)
		if !set {
			want, revision = before, 0
		}
		if got, err := os.ReadFile(file); err != nil || string(got) != want {
			t.Errorf("%q becomes %q, %v; want %q", before, got, err, want)
		}
		if got, err := RevisionOf(want); got != revision || err != nil {
			t.Errorf("%q has revision %d, %v; want %d", want, got, err, revision)
		}
	}
}

func TestBadRevision(t *testing.T) {
	for text, want := range map[string]string{
		"# cluster revision: x\n":                        "not a positive number",
		"# cluster revision:\nmachines: [a]":             "not a positive number",
		"# cluster revision: 0\n":                        "not a positive number",
		"# cluster revision: 1\n# cluster revision: 2\n": "keep one",
	} {
		if _, err := RevisionOf(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}
