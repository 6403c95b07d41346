package startheap

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"strconv"
	"testing"
)

func gcPercent() string {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return strconv.FormatUint(sample[0].Value.Uint64(), 10)
}

// Each case is a new process, because the package acts once.
func TestOnlyTheFirstCollectionIsDelayed(t *testing.T) {
	if want := os.Getenv("AT_START"); want != "" {
		if got := gcPercent(); got != want {
			t.Fatalf("GOGC is %s at the start, want %s", got, want)
		}
		for gcPercent() != os.Getenv("LATER") {
			runtime.GC()
		}
		return
	}
	for _, env := range [][]string{{"AT_START=1000", "LATER=100"}, {"GOGC=50", "AT_START=50", "LATER=50"}} {
		cmd := exec.Command(os.Args[0], "-test.run="+t.Name(), "-test.timeout=1m")
		cmd.Env = env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %v\n%s", env, err, out)
		}
	}
}
