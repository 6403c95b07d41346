package findings

import (
	"fmt"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// caWarning is far less than the years that are left when a CA renews itself.
	caWarning   = 90 * day
	noLeaderKey = "quorum:cluster"
	serverLog   = "on its machine: systemctl status shepherd-server; journalctl -u shepherd-server"
)

type server struct {
	machine
	wire.Member
}

func readServers(v *view) {
	if v.Status == nil {
		return
	}
	for _, m := range v.Status.Members {
		s := &server{machineOf(v.State, "server/"+m.Name), m}
		s.diagnosis = s.Server.Diagnosis
		s.down = !m.Healthy && m.MaxLevel == 0 && m.LastIndex == 0 // no server has heard it
		s.outdated = s.Outdated || (s.down && s.Sent.IsZero())
		v.servers = append(v.servers, s)
	}
}

// firstDownServer is the cause of what any unhealthy server explains.
func (v *view) firstDownServer() string {
	for _, s := range v.servers {
		if !s.Healthy {
			return "server:" + s.subject
		}
	}
	return ""
}

func (v *view) voters() (all, healthy int) {
	for _, s := range v.servers {
		if s.Role != wire.RoleNonvoter {
			all++
			if s.Healthy {
				healthy++
			}
		}
	}
	return all, healthy
}

const noLeaderEffect = "nothing can be changed, and no failed pod or machine is replaced; pods that run keep serving"

func noServer(out *results, err error) {
	remedy := "check that the servers run, that their port is reachable from here, and that the kubeconfig is an administrator's. " +
		"If they run, their logs say what they wait for"
	if wire.CauseOf(err) == wire.CauseRefused {
		remedy = "their machines refuse connections, so check that the servers run, and that the kubeconfig has their port"
	}
	f := out.about("cluster").because(err.Error()).add(Failed, "no server reported its status", remedy)
	f.Rank, f.Effect = rankDown, "this client can neither read nor change the cluster"
}

func checkQuorum(v *view, out *results) {
	if err := v.Missing["status"]; err != nil {
		noServer(out, err)
	}
	if !hasStatus(v.State) {
		return
	}
	const fragile = "the next failure of a server stops all changes and failovers"
	voters, healthy := v.voters()
	c := out.about("cluster")
	text := fmt.Sprintf("%s leads; %d of %d voters are healthy", v.Status.Leader, healthy, voters)
	switch {
	case v.Status.Leader == "":
		f := c.add(Failed, "there is no leader", v.Status.Message)
		f.Rank, f.Effect = rankDown, noLeaderEffect
	case voters < 3:
		f := c.variant("few").add(Warning, text+": losing one stops the cluster", "add servers until there are three, with `sheepctl cluster up`")
		f.Effect, f.Planned = fragile, v.mayChangeVoters()
	case healthy <= voters/2+1:
		c.variant("degraded").causedBy(v.firstDownServer()).add(Warning, text+": losing another stops the cluster", "repair the unhealthy servers").Effect = fragile
	default:
		c.ok(text)
	}
}

func checkServers(v *view, out *results) {
	for _, s := range v.servers {
		judgeHealth(v, out, s)
	}
}

func judgeHealth(v *view, out *results, s *server) {
	c := out.about(s.subject)
	if v.Status.Leader == "" {
		c = c.causedBy(noLeaderKey)
	} else if s.down {
		c = c.causedBy(v.downKey(s.Name))
	}
	switch {
	case s.Healthy && s.Role == wire.RoleNonvoter:
		promote := "run `sheepctl cluster promote " + s.Name + "`"
		c.variant("nonvoter").add(Warning, "is not a voter", promote).Planned = v.Maintenance
	case s.Healthy:
		c.ok(fmt.Sprintf("healthy %s, applied index %d", s.Role, s.AppliedIndex))
	default:
		f := unhealthyServer(v, c, s)
		f.Planned, f.clue = v.mayStopServer(s), s
		f.machine, f.lost = s.Name, s.hasVanished()
		if voters, healthy := v.voters(); v.Status.Leader != "" && healthy <= voters/2+1 {
			f.Effect = "the next failure of a server stops all changes and failovers"
		}
	}
}

func unhealthyServer(v *view, c topic, s *server) *draft {
	const silent, links = "it does not respond to the other servers", "check its links, and " + serverLog
	if !s.down {
		return c.quote(Failed, "", s.Detail, links)
	}
	c = c.because(s.Detail)
	switch {
	case s.refuses():
		return c.add(Failed, silent+", although its machine is up",
			"find out why it has stopped, "+serverLog+". If it runs, a firewall rejects its port")
	case v.isUp(s.Name):
		return c.add(Failed, silent+", although the agent on its machine does", links)
	}
	return c.add(Failed, silent, "check its machine's power; "+links+ifLostForGood(s.Name))
}

// hasVanished reports whether the server's machine gives no sign of life.
func (s *server) hasVanished() bool { return s.down && !s.refuses() }

// refuses reports whether the server's machine refuses connections to its port.
func (s *server) refuses() bool {
	return s.down && s.Cause == wire.CauseRefused
}

func checkLinks(v *view, out *results) {
	for _, s := range v.servers {
		judgeLinks(v, out, s)
	}
	checkAgentLinks(v, out)
}

func judgeLinks(v *view, out *results, s *server) {
	if s.Reaches == nil {
		s.unchecked(out)
		return
	}
	var reached, missed []string
	c := out.about(s.subject)
	for _, peer := range v.servers {
		if s.Reaches[peer.Name] {
			reached = append(reached, peer.Name)
		} else if peer != s {
			missed = append(missed, fmt.Sprintf("%s (%s)", peer.Name, peer.Address))
			if !peer.Healthy {
				c = c.causedBy("server:" + peer.subject)
			}
		}
	}
	if !s.Healthy {
		c = c.causedBy("server:" + s.subject)
	}
	if len(missed) > 0 {
		c.add(Failed, "does not reach "+some(missed), "start those servers if they are down; otherwise check routes, MTU and firewalls for that TCP port, in both directions")
	} else if len(reached) > 0 {
		c.ok("reaches " + strings.Join(reached, ", "))
	}
}

// checkDisks serves the two checks of JudgeDisk.
func checkDisks(v *view, out *results) {
	for _, s := range respondingServers(v, out) {
		for _, f := range JudgeDisk(s.subject, s.Server.Disk) {
			if f.Check == out.check {
				s.topic(out).because(f.Detail).add(f.Status, f.Message, f.Remedy)
			}
		}
	}
}
