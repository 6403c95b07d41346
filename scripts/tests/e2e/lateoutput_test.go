package e2e

import "testing"

func TestExecDeliversLateOutput(t *testing.T) {
	p := startTools(t, sharedCluster(t))
	if out := p.run(t, "exec", "tools", "-c", "tools", "--", "/tools", "late"); out != "late output\n" {
		t.Errorf("output %q", out)
	}
}
