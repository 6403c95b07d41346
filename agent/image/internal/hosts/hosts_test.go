package hosts

import (
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
)

func TestEndpoints(t *testing.T) {
	c, err := parse([]byte(`
mirrors:
  index.docker.io:
    endpoint: [a.example, "http://b.example:5000/v2/hub/"]
  q.example:
    endpoint: [a.example/cache]
    rewrite: {"^team/(.*)": "q/$1"}
    skip_fallback: true
  plain.example: {endpoint: ["http://plain.example"]}
  direct.example:
  "*": {endpoint: [all.example]}
configs:
  https://A.example:443/: {auth: {username: no, password: 010}}
---
`), "")
	if err != nil {
		t.Fatal(err)
	}
	for image, want := range map[string]string{
		"web":                "https://a.example/v2/library/web http://b.example:5000/v2/hub/library/web https://index.docker.io/v2/library/web",
		"q.example/team/web": "https://a.example/cache/v2/q/web",
		"plain.example/web":  "http://plain.example/v2/web",
		"direct.example/web": "https://direct.example/v2/web",
		"x.example/web":      "https://all.example/v2/web https://x.example/v2/web",
	} {
		repo, err := name.NewRepository(image)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range c.Endpoints(repo) {
			got = append(got, e.Base.String()+"/"+e.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v", image, got)
		}
	}
	if got := c.Host("a.example").Credentials; got.Username != "no" || got.Password != "010" {
		t.Errorf("credentials %v", got)
	}
}

func TestMistakesAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"mirror: {}": `line 1: unknown key "mirror"`,
		"configs: {a: {auth: {password:hunter2}}}":          "line",
		"mirrors: {}\n---\nconfigs: {}":                     "follows the first",
		"  mirrors: {}\nconfigs: {}":                        "follows the first",
		"mirrors: {a/b: {}}":                                "HOST[:PORT]",
		"mirrors: {a: {}, 'A:443': {}}":                     "duplicate entries",
		"mirrors: {a: {endpoint: ['https://u:hunter2@b']}}": "endpoint 1",
		"mirrors: {a: {skip_fallback: true}}":               "need an endpoint",
		"mirrors: {a: {endpoint: [b], rewrite: {'(': x}}}":  "rewrite",
		"configs: {a: {auth: hunter2}}":                     "line 1",
		"configs: {a: {auth: {password: *hunter2}}}":        "anchor",
		"configs: {a: {auth: {auth: hunter2}}}":             "base64",
		"configs: {'*': {auth: {password: hunter2}}}":       "any registry",
		"configs: {a: {tls: {ca_file: none}}}":              "no such file",
		"configs: {a: {tls: {ca_file: hosts.go}}}":          "no PEM",
		"configs: {a: {tls: {cert_file: hosts.go}}}":        "key_file",
		"configs: {a: {allowed_hosts: [127.0.0.0/33]}}":     "CIDR",
	} {
		if _, err := parse([]byte(text), "."); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: error %v, want %q", text, err, want)
		}
	}
}
