package testsource

import "slices"

// Tests returns the names of all tests, sorted, as the other methods do.
func (p *Package) Tests() []string {
	return p.testsReaching(func(d *declaration) bool { return d.isTest })
}

// Simulations returns the tests that start a bubble of testing/synctest.
func (p *Package) Simulations() []string {
	return p.testsReaching(func(d *declaration) bool { return slices.Contains(d.mentions, "synctest.Test") })
}

// concurrency has the signs of goroutines, timers and processes. A context counts, because it
// is passed to the other packages that have those.
var concurrency = []string{
	"go", "chan", "Go", "Context", "context.", "synctest.",
	"time.After", "time.AfterFunc", "time.NewTicker", "time.NewTimer", "time.Now", "time.Since", "time.Sleep",
	"time.Tick", "time.Until",
	"exec.", "testenv.", "httptest.NewServer", "httptest.NewTLSServer", "httptest.NewUnstartedServer",
	"net.Listen", "net.ListenPacket", "net.Pipe", "looptest.",
}

// Concurrent returns the tests that have goroutines, timers or processes.
func (p *Package) Concurrent() []string {
	return p.testsReaching(func(d *declaration) bool {
		return slices.ContainsFunc(concurrency, func(sign string) bool { return slices.Contains(d.mentions, sign) })
	})
}

// Touched returns the tests that reach a new or changed declaration of a test file. The argument has the earlier
// source of each test file, by name. A declaration that has only moved does not count.
func (p *Package) Touched(earlier map[string][]byte) ([]string, error) {
	known := map[string]bool{}
	for path, source := range earlier {
		declarations, err := parse(path, source)
		if err != nil {
			return nil, err
		}
		for _, d := range declarations {
			known[d.text] = true
		}
	}
	changed := func(d *declaration) bool { return d.inTestFile && !known[d.text] }
	for i := range p.declarations {
		d := &p.declarations[i]
		runsFirst := slices.Contains(d.names, "TestMain") || slices.Contains(d.names, "init")
		if runsFirst && changed(d) {
			return p.Tests(), nil
		}
	}
	return p.testsReaching(changed), nil
}
