package lifecycle

import "testing"

// TestTeamAndPatroni shares one cluster between two pages. The image of Patroni also gives the team's pods a shell.
//
//gate:release databases
func TestTeamAndPatroni(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	need(t, "demo.tar", "patroni-image.tar")
	s.laptop.ok("ln -s /builds/demo.tar web.tar; ln -s /builds/patroni-image.tar patroni.tar; sheepctl cluster up a,b,c")
	s.follow("how-to/set-up-staging-and-production.md")
	s.workAsSecondAdministrator()
	s.failPatroniOver()
	s.closeByPrintedPolicy()
}

func (s *site) workAsSecondAdministrator() {
	laptop := s.laptop
	laptop.ok("sheepctl --kubeconfig operator.kubeconfig cluster up a,b,c --vip "+clusterVIP, "with its own user operator@")
	laptop.ok("sheepctl history 'cluster up by operator'", "--vip")
	laptop.fails("grep client-key operator.kubeconfig")
	laptop.ok("sheepctl --kubeconfig operator.kubeconfig auth whoami", "shepherd:user:operator")
	laptop.ok("sheepctl --kubeconfig operator.kubeconfig cluster transfer b; sheepctl history command", "cluster transfer b", "by operator")
}

func (s *site) failPatroniOver() {
	laptop := s.laptop
	var primary *host
	s.follow(databasePage+"#PostgreSQL with a failover", replace("billing/patroni:1", "billing/test/patroni:1"), before("replica=", func() {
		primary = s.hosts[laptop.ok("sheepctl get endpoints pg -n billing -o jsonpath={.subsets[0].addresses[0].nodeName}")]
		must(s.t, primary.Unplug())
	}))
	must(s.t, primary.Plug())
	pod := laptop.ok("sheepctl get pods -n billing -o name --field-selector spec.nodeName=" + primary.Name)
	laptop.await("sheepctl exec -n billing " + pod + " -- psql -h /tmp -At -c 'select pg_is_in_recovery(), sum(id) from invoices' | grep -x 't|85'")
}

// closeByPrintedPolicy follows the warning of a grant.
func (s *site) closeByPrintedPolicy() {
	laptop := s.laptop
	laptop.ok(`sheepctl image import -n staging --from billing/test/patroni:1
		sheepctl --kubeconfig developer.kubeconfig run client --image cluster.local/staging/test/patroni:1 -- sleep 1d
		sheepctl wait -n staging pod/client --for=condition=Ready --timeout=3m`)
	const probe = " -- sh -c '/usr/lib/postgresql/*/bin/pg_isready -h pg.billing -U postgres'"
	laptop.await("sheepctl exec -n staging client" + probe)
	laptop.ok("sheepctl access grant tester --role edit -n staging 2>warning; cat warning", "such as their databases: billing.")
	laptop.ok("sed -n '/^sheepctl apply/,/^END/p' warning | sh", "no-other-namespaces created")
	laptop.await("sheepctl exec -n staging client" + probe + " | grep 'no response'")
	laptop.ok("sheepctl exec -n billing pg-0"+probe, "accepting connections")
	laptop.fails("sheepctl access grant another --role edit -n staging 2>&1 | grep 'can connect'")
}
