package recorder

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// watchShop reports a site that works, or that fails after an edit.
func (m *member) watchShop(d time.Duration, fails bool) {
	site := findings.Site{Host: "shop.test", Kind: "Ingress", Resource: "ingresses.networking.k8s.io", Namespace: "shop", Name: "web"}
	site.State = findings.OK
	var open []findings.Finding
	if began := time.Now(); fails {
		site.State = findings.Failed
		edit := findings.Lead{Subject: "service/shop/web", Resource: "services", Namespace: "shop", Action: findings.Edited, Time: began}
		open = []findings.Finding{{
			Key: "site", Check: "site", Subject: "host/shop.test", Resource: site.Resource, Namespace: "shop", Name: "web",
			Status: findings.Failed, Message: "it responds with 502", Since: began,
			Leads: &findings.Leads{Began: began, Changes: []findings.Lead{edit}},
		}}
	}
	for range d / (5 * time.Second) {
		time.Sleep(5 * time.Second)
		m.reports <- &findings.Report{Time: time.Now(), Sites: []findings.Site{site}, Findings: open}
		synctest.Wait()
	}
}

// TestDashboardShowsSeveralDays records three days with two leaders, and shows them in a browser.
//
//gate:slow
func TestDashboardShowsSeveralDays(t *testing.T) {
	const web = "../dashboard/web"
	testenv.Program(t, "node")
	chromium := testenv.Program(t, "chromium")
	if _, err := os.Stat(filepath.Join(web, "node_modules")); err != nil {
		t.Skipf("run `scripts/setup dashboard`: %v", err)
	}
	reports := map[string]*history.Report{}
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		s := newServer()
		a, b := newMember(t, s, "a"), newMember(t, s, "b")
		kill := a.lead(1)
		a.watchShop(day-10*time.Minute, false)
		a.watchShop(20*time.Minute, true) // across midnight
		a.watchShop(12*time.Hour, false)
		kill()
		time.Sleep(6 * time.Hour)
		defer b.lead(2)()
		b.watchShop(30*time.Hour, false)
		for name, since := range map[string]time.Duration{"24h": day, "7d": 7 * day, "30d": history.Retention} {
			query := everything
			query.Since = since
			reports[name] = b.recorder.Read(t.Context(), query)
		}
	})
	input, err := json.Marshal(reports)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("node", "--test-reporter=spec", "test/days.js")
	cmd.Dir, cmd.Stdin = web, bytes.NewReader(input)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "TZ=UTC", "CHROMIUM=" + chromium}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
