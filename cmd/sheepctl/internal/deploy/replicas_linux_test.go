package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// respondInTurn is an ssh that prints the next of its numbered files.
const respondInTurn = "#!/bin/sh\necho " + marker + "\ncd \"${0%/*}\"; for f in [0-9]; do cat $f; exec rm $f; done\n"

// The timeout is zero, so only progress makes the reboot of node a wait on. A percent of 100 is a current copy.
func TestRebootWaitsWhileAResyncAdvances(t *testing.T) {
	for want, percents := range map[string][]int{"<nil>": {10, 50, 90, 100}, "a has the only up-to-date copy of pv (resync at 50%)": {10, 50, 50}} {
		dir := t.TempDir()
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
		files := map[string][]byte{"ssh": []byte(respondInTurn)}
		for i, percent := range percents {
			r, v := replica.New("uid", 0, replica.FirstPort, 1<<30, "a", "b"), &corev1.PersistentVolume{}
			v.Name, r.Copies[0].Connected, r.Copies[0].Percent = "pv", true, percent
			if percent == 100 {
				r.Copies[1].State = replica.Current
			}
			text, err := json.Marshal(corev1.PersistentVolumeList{Items: []corev1.PersistentVolume{*r.Into(v)}})
			if err != nil {
				t.Fatal(err)
			}
			files[fmt.Sprint(i)] = text
		}
		for name, content := range files {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		r := &run{}
		h := &host{label: "a", hostname: "a", run: r}
		r.hosts, h.services = []*host{h}, map[layout.Role]*service{layout.Server: {host: h, role: layout.Server}}
		b := &reboot{up: &up{run: r}}
		if err := b.awaitResync(t.Context(), &rebootTarget{host: h, agent: &service{host: h, role: layout.Agent}}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("with %v: got %v, want %s", percents, err, want)
		}
	}
}
