package testsource

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const product = `package a
func start() { go work() }
func work() {}
func add(limit int) {}
`

const tests = `package a
const limit = 1
type fixture struct{}
func (fixture) bubble() { synctest.Test(nil, nil) }
func TestMain() {}
func TestBubble() { fixture{}.bubble() }
func TestLimit() { add(limit) }
func TestProcess() { exec.Command("true") }
func TestProduct() { start() }
func TestPure() { add(2) }
`

func read(t *testing.T, testFile string) *Package {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"a.go": product, "a_test.go": testFile} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

const all = "TestBubble TestLimit TestProcess TestProduct TestPure"

func TestKindsOfTests(t *testing.T) {
	p := read(t, tests)
	for want, got := range map[string][]string{
		all:                                  p.Tests(),
		"TestBubble":                         p.Simulations(),
		"TestBubble TestProcess TestProduct": p.Concurrent(),
	} {
		if strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

func TestTouched(t *testing.T) {
	for name, c := range map[string]struct{ old, new, want string }{
		"nothing":    {},
		"a comment":  {"func TestPure", "// A comment.\nfunc TestPure", ""},
		"a test":     {"add(2)", "add(3)", "TestPure"},
		"a new test": {"func TestPure", "func TestNew() {}\nfunc TestPure", "TestNew"},
		"a method":   {"nil, nil", "nil, f", "TestBubble"},
		"a constant": {"limit = 1", "limit = 2", "TestLimit"},
		"TestMain":   {"TestMain() {}", "TestMain() { work() }", all},
	} {
		t.Run(name, func(t *testing.T) {
			p := read(t, strings.Replace(tests, c.old, c.new, 1))
			got, err := p.Touched(map[string][]byte{"earlier_test.go": []byte(tests)})
			if err != nil || strings.Join(got, " ") != c.want {
				t.Errorf("got %v and error %v, want %q", got, err, c.want)
			}
		})
	}
}
