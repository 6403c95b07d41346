//go:build linux

package outages

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func needLab(t *testing.T) {
	testenv.Long(t)
	testenv.Root(t)
}

// siteFailure returns the finding that has the site's outage.
func (c *cell) siteFailure() findings.Finding {
	c.Helper()
	all := c.findings()
	i := slices.IndexFunc(all, hasSiteFailure)
	if i < 0 {
		c.Fatalf("the site has no finding\n%s", describeFindings(all))
	}
	return all[i]
}

func (c *cell) incidents() []history.Incident {
	var report history.Report
	c.get(history.Path+"?since=24h", &report)
	return slices.DeleteFunc(report.Incidents, c.isBackground)
}

// wantLeads checks the site's finding and its incident. A pattern that begins with ! must not match.
func (c *cell) wantLeads(patterns ...string) {
	c.Helper()
	incidents := c.incidents()
	i := slices.IndexFunc(incidents, hasTheSite)
	if i < 0 {
		c.Fatalf("the site has no incident\n%s", c.describeIncidents(incidents))
	}
	for surface, leads := range map[string]*findings.Leads{"finding": c.siteFailure().Leads, "history": incidents[i].Cause.Leads} {
		text := strings.Join(leads.Lines(time.UTC), "\n")
		for _, pattern := range patterns {
			if positive, negated := strings.CutPrefix(pattern, "!"); matches(positive, text) == negated {
				c.Errorf("%s: want /%s/ in\n%s\n%s", surface, pattern, text, c.describeIncidents(incidents))
			}
		}
	}
}

// changeInnocently fills the list of recent changes.
func (c *cell) changeInnocently() {
	for i := range 6 {
		c.sheepctl("create", "configmap", "-n", "shop", fmt.Sprintf("innocent-%d-%d", time.Now().Unix(), i))
	}
}

func (s *shop) setSchema(to string) {
	s.sheepctl("patch", "configmap", "settings", "-n", "shop", "-p", `{"data":{"schema":"`+to+`"}}`)
}

func TestUnusedCacheIsASuspectUntilItReturns(t *testing.T) {
	needLab(t)
	withShop(t, func(s *shop) {
		s.patchDeployment("cache", `{"spec":{"replicas":0}}`)
		time.Sleep(5 * time.Second)
		s.setSchema("wrong")
		time.Sleep(recordTime)
		s.wantLeads("Cause: unknown", "Suspect: deployment/shop/cache: it is scaled to zero", "configmap/shop/settings was edited")
		s.patchDeployment("cache", `{"spec":{"replicas":1}}`)
		time.Sleep(time.Minute)
		s.wantLeads("Cause: unknown", "!Suspect", "configmap/shop/settings was edited")
	})
}

func TestDeletedClaimIsListed(t *testing.T) {
	needLab(t)
	emptyPools()
	synctest.Test(t, func(t *testing.T) {
		l, stop := newLab(t)
		defer stop()
		l.start(1)
		c := &cell{lab: l, column: columns[0]}
		c.deploy()
		c.every(visitPeriod, c.observe)
		c.sheepctl("delete", "pvc", "-n", "shop", claim, "--wait=false")
		time.Sleep(10 * time.Minute)
		c.changeInnocently()
		c.lacksData.Store(true)
		c.sheepctl("delete", "pod", "-n", "shop", "db-0")
		c.await("the database runs again", func() bool { return !c.lacksPods() })
		for range 2 {
			time.Sleep(recordTime)
			c.wantLeads("Cause: unknown", "Suspect: statefulset/shop/db", "pvc/shop/"+claim+" was deleted")
		}
	})
}

func TestChangesOfNodesAndPodsAreListed(t *testing.T) {
	needLab(t)
	const edited = " was edited by shepherd-admin: "
	for want, change := range map[string]func(*shop){
		"node/north" + edited + "metadata.labels.disk": func(s *shop) { s.sheepctl("label", "node", "north", "disk-") },
		"node/north" + edited + "spec.taints.spare":    func(s *shop) { s.sheepctl("taint", "node", "north", "spare:NoSchedule") },
		"node/south" + edited + "spec.taints.spare":    func(s *shop) { s.sheepctl("taint", "node", "south", "spare:NoSchedule") },
	} {
		withShop(t, func(s *shop) {
			s.sheepctl("label", "node", "north", "disk=ssd")
			s.patchDeployment("web", `{"spec":{"template":{"spec":{"nodeSelector":{"disk":"ssd"}}}}}`)
			time.Sleep(5 * time.Minute)
			change(s)
			time.Sleep(10 * time.Minute)
			s.changeInnocently()
			s.began = time.Now()
			s.deletePods("db")
			s.deletePods("web")
			time.Sleep(lastingTime)
			s.wantLeads(want)
		})
	}
	withShop(t, func(s *shop) {
		s.changeInnocently()
		s.sheepctl("patch", "service", "front", "-n", "shop", "-p", `{"spec":{"selector":{"tier":"front"}}}`)
		s.sheepctl("label", "pods", "-n", "shop", "-l", "app=web", "tier=front")
		time.Sleep(5 * time.Minute)
		s.changeInnocently()
		s.began = time.Now()
		s.sheepctl("label", "pods", "-n", "shop", "-l", "app=web", "tier=back", "--overwrite")
		time.Sleep(lastingTime)
		s.wantLeads(`pod/shop/web-\S+` + edited + "metadata.labels.tier")
	})
}

func TestRolloutThatRepairsHasNotFailed(t *testing.T) {
	needLab(t)
	password := func(to string) func(*shop) {
		return func(s *shop) {
			s.sheepctl("patch", "secret", "credentials", "-n", "shop", "-p", `{"stringData":{"password":"`+to+`"}}`)
			s.restart("web")
		}
	}
	command := func(to string) func(*shop) {
		return func(s *shop) { s.patchDeployment("web", strings.Replace(withCommand(to), "main", "web", 1)) }
	}
	setEnv := func(env string) func(*shop) {
		return func(s *shop) { s.sheepctl("set", "env", "deployment/web", "-n", "shop", env) }
	}
	database := func(command string) func(*shop) {
		return func(s *shop) {
			const slowStart = `"initContainers":[{"name":"replay","image":"db:1","command":["sleep","20s"]}]`
			patch := `{"spec":{"template":{"spec":{` + slowStart + `,"containers":[{"name":"db","command":["` + command + `"]}]}}}}`
			s.sheepctl("patch", "statefulset", "db", "-n", "shop", "-p", patch)
			s.deletePods("db") // a StatefulSet does not replace a pod that is not ready
		}
	}
	undo := func(s *shop) { s.sheepctl("rollout", "undo", "deployment/web", "-n", "shop") }
	for name, c := range map[string]struct{ harm, repair func(*shop) }{
		"a restart":    {password("wrong"), password(rightPassword)},
		"a release":    {password("wrong"), setEnv("PASSWORD=" + rightPassword)},
		"a crash":      {command("false"), command("serve")},
		"the database": {database("false"), database("serve")},
		"an undo":      {setEnv("MODE=broken"), undo},
		"a deleted Secret": {func(s *shop) {
			s.sheepctl("patch", "secret", "credentials", "-n", "shop", "-p", `{"data":{"password":null}}`)
			s.deletePods("web")
		}, setEnv("PASSWORD=" + rightPassword)},
	} {
		for _, after := range []time.Duration{12 * time.Second, recordTime, 11 * time.Minute} {
			t.Run(fmt.Sprint(name, "/", after), func(t *testing.T) {
				withShop(t, func(s *shop) {
					time.Sleep(2 * time.Minute)
					c.harm(s)
					time.Sleep(after)
					if name != "the database" { // the old pods then fail beside the new ones for a while
						s.patchDeployment("web", `{"spec":{"minReadySeconds":20,"strategy":{"type":"RollingUpdate"}}}`)
					}
					repaired := time.Now().Add(-time.Second)
					c.repair(s)
					s.await("the rollout repairs the site", func() bool { return !s.suffers() })
					time.Sleep(2 * time.Minute)
					s.wantGoodRollout(repaired)
				})
			})
		}
	}
}

func (s *shop) wantGoodRollout(since time.Time) {
	incidents := s.incidents()
	isIt := func(in history.Incident) bool { return in.Cause.Kind == history.Rollout && in.Cause.Start.After(since) }
	if i := slices.IndexFunc(incidents, isIt); i < 0 || incidents[i].Status != findings.OK {
		s.Errorf("want a last rollout that is ok\n%s", s.describeIncidents(incidents))
	}
}

func TestRemedySpreadsReplicasWithAnEmptyDir(t *testing.T) {
	needLab(t)
	withShop(t, func(s *shop) {
		s.sheepctl("cordon", "south", "west")
		s.patchDeployment("web", `{"spec":{"template":{"spec":{"nodeSelector":null,"volumes":[{"name":"tmp","emptyDir":{}}]}}}}`)
		time.Sleep(lastingTime)
		s.sheepctl("uncordon", "south", "west")
		time.Sleep(5 * time.Minute)
		all := s.findings()
		i := slices.IndexFunc(all, func(f findings.Finding) bool { return f.Key == "spread:deployment/shop/web" })
		if i < 0 {
			t.Fatalf("no finding says that the replicas share a node\n%s", describeFindings(all))
		}
		s.downFor.Store(0)
		s.must(s.typeCommand(firstChange(all[i].Remedy)))
		s.await("the replicas are on two nodes", func() bool {
			hosts := s.runningOn("web-")
			return len(hosts) == siteReplicas && hosts[0] != hosts[1]
		})
		if s.downFor.Load() > 0 {
			t.Errorf("the remedy has interrupted the site: %s", all[i].Remedy)
		}
	})
}
