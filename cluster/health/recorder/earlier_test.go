package recorder

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
)

// TestHistoryOfAnEarlierRelease reads the history in a backup that the release's own server has saved.
func TestHistoryOfAnEarlierRelease(t *testing.T) {
	for commit, want := range map[string][]string{
		"d52e2aa6": {
			"18:41:27 leader ok became the leader in term 2: the history begins here",
			"18:41:29 finding warning the backups are only on the disk of the only server",
			"18:41:29 finding warning one leads; 1 of 1 voters are healthy: losing one stops the cluster",
			"18:41:30 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:41:34 finding failed no proxy serves it",
			"18:41:34 finding warning the data of these claims is in no backup: shop/data, shop/dumped, shop/reused, shop/wal",
			"18:42:02 drill ok a drill",
			"18:42:04 finding failed no proxy serves it",
			"18:42:09 command failed a command",
			"18:42:12 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"site web.example.com: 0 s up, 15 s down",
			"node node: measured true",
		},
		"64c1f127": {
			"16:32:08 leader ok became the leader in term 2: the history begins here",
			"16:32:10 finding warning the backups are only on the disk of the only server",
			"16:32:10 finding warning there are no nodes: pods cannot run, and there is no pod network or DNS to check",
			"16:32:10 finding warning one leads; 1 of 1 voters are healthy: losing one stops the cluster",
			"16:32:13 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"16:32:15 finding failed no proxy serves it",
			"16:32:20 finding failed no proxy serves it",
			"16:32:20 finding warning the data of these claims is in no backup: shop/data, shop/wal",
			"16:32:45 finding failed no proxy serves it",
			"16:32:45 finding failed no proxy serves it",
			"16:33:16 drill ok a drill",
			"16:33:22 command failed a command",
			"16:33:28 namespace ok it was deleted",
			"16:33:29 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"16:34:00 finding failed silent: its agent has sent no heartbeat for 19s",
			"16:34:20 finding failed its backup fails",
			"site gone.example.com: 0 s up, 45 s down",
			"site web.example.com: 0 s up, 100 s down",
			"node node: measured true",
		},
		"9d53dcef": {
			"18:10:50 leader ok became the leader in term 2: the history begins here",
			"18:10:52 finding warning the backups are only on the disk of the only server",
			"18:10:52 finding warning one leads; 1 of 1 voters are healthy: losing one stops the cluster",
			"18:10:54 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:10:57 finding failed no proxy serves it",
			"18:10:57 finding failed no proxy serves it",
			"18:11:02 finding warning the data of these claims is in no backup: shop/data, shop/dumped, " +
				"shop/reused, shop/wal",
			"18:11:27 finding failed no proxy serves it",
			"18:11:27 finding failed no proxy serves it",
			"18:11:29 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:11:31 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:11:32 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:11:34 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:11:40 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:11:42 finding warning all 2 replicas are on node node, and would be lost with it",
			"18:12:56 drill ok a drill",
			"18:12:57 finding failed its pod is not ready. Cannot be scheduled: 0/2 nodes are available: 2 " +
				"node(s) didn't match Pod's node affinity/selector.",
			"18:13:02 command failed a command",
			"18:13:06 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"18:13:06 namespace ok it was deleted",
			"18:13:32 finding failed silent: its agent has sent no heartbeat for 16s",
			"18:13:32 finding warning if it is lost, 5 pod(s) of deployment/default/web, statefulset/shop/erased, " +
				"statefulset/shop/kept, statefulset/shop/member would stay Pending: no other node is available to " +
				"them",
			"18:13:32 finding warning all 2 replicas are on node other, and would be lost with it",
			"site gone.example.com: 0 s up, 100 s down",
			"site web.example.com: 0 s up, 130 s down",
			"node node: measured true",
			"node other: measured true",
		},
		"61c4a640": {
			"20:42:14 leader ok became the leader in term 2: the history begins here",
			"20:42:16 finding warning the backups are only on the disk of the only server",
			"20:42:16 finding warning one leads; 1 of 1 voters are healthy: losing one stops the cluster",
			"20:42:17 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:42:21 finding failed no proxy serves it",
			"20:42:21 finding failed no proxy serves it",
			"20:42:21 finding warning the data of these claims is in no backup: shop/data, shop/dumped, shop/reused, " +
				"shop/wal",
			"20:42:35 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:42:36 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:42:36 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:42:37 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:42:40 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:42:41 finding warning all 2 replicas are on node node, and would be lost with it",
			"20:42:51 finding failed no proxy serves it",
			"20:42:51 finding failed no proxy serves it",
			"20:43:11 finding failed unreachable: its machine responds neither to other nodes nor to the servers",
			"20:43:11 finding warning if it is lost, 7 pod(s) of deployment/default/web, statefulset/shop/erased, " +
				"statefulset/shop/kept, statefulset/shop/member, statefulset/shop/returned and 1 more would stay Pending: " +
				"no other node is available to them",
			"20:43:11 finding warning all 2 replicas are on node node, and would be lost with it",
			"20:43:11 finding warning 1 of 3 pods are ready. Node is down: its node other is not ready",
			"20:43:21 finding warning all 2 replicas are on node node, and would be lost with it",
			"20:43:28 drill ok a drill",
			"20:43:31 rollout unknown revision 1 deploys 127.0.0.1:1/idle:1",
			"20:43:31 rollout ok revision 2 deploys 127.0.0.1:1/idle:1",
			"20:43:34 command failed a command",
			"20:43:36 finding failed its pod is not ready. Cannot be scheduled: 0/2 nodes are available: 2 node(s) " +
				"didn't match Pod's node affinity/selector.",
			"20:43:36 finding warning its pod is ready, but its rollout is stuck. Cannot be scheduled: 0/2 nodes are " +
				"available: 2 node(s) didn't match Pod's node affinity/selector.",
			"20:43:37 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"20:43:37 namespace ok it was deleted",
			"site gone.example.com: 0 s up, 50 s down",
			"site web.example.com: 0 s up, 60 s down",
			"node node: measured true",
			"node other: measured true",
		},
		"73b41a87": {
			"14:09:16 leader ok became the leader in term 2: the history begins here",
			"14:09:18 finding warning the backups are only on the disk of the only server",
			"14:09:18 finding warning there are no nodes: pods cannot run, and there is no pod network or DNS to check",
			"14:09:18 finding warning one leads; 1 of 1 voters are healthy: losing one stops the cluster",
			"14:09:18 finding warning no node announces 10.99.0.50",
			"14:09:23 finding warning not tested: no other node of this release is Ready to probe 10.99.0.50",
			"14:09:36 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:09:39 finding failed no proxy serves it",
			"14:09:39 finding failed another device on the network, with the MAC address aa:d4:21:4c:40:cd, has the " +
				"VIP 10.99.0.50 too",
			"14:09:44 finding failed no proxy serves it",
			"14:09:44 finding warning not tested: no other node of this release is Ready to probe 10.99.0.50",
			"14:09:44 finding warning the data of these claims is in no backup: shop/data, shop/wal",
			"14:10:09 finding failed no proxy serves it",
			"14:10:09 finding failed no proxy serves it",
			"14:10:22 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:10:25 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:10:27 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:10:29 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:10:37 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:10:39 finding warning all 2 replicas are on node node, and would be lost with it",
			"14:12:04 finding failed unreachable: its machine responds neither to other nodes nor to the servers",
			"14:12:04 finding warning if it is lost, 6 pod(s) of deployment/default/web, statefulset/shop/erased, " +
				"statefulset/shop/kept, statefulset/shop/member, statefulset/shop/returned and 1 more would stay Pending: " +
				"no other node is available to them",
			"14:12:04 finding warning not tested: no other node has reached 10.99.0.50, or its owner node at the same " +
				"ports",
			"14:12:04 finding warning 1 of 2 pods are ready. Node is down: its node other is not ready",
			"14:12:04 finding warning 1 of 3 pods are ready. Node is down: its node other is not ready",
			"14:12:09 finding warning all 2 replicas are on node node, and would be lost with it",
			"14:12:14 finding warning not tested: no other node has reached 10.99.0.50, or its owner node at the same " +
				"ports",
			"14:13:10 rollout unknown revision 1 deploys 127.0.0.1:1/idle:1",
			"14:13:11 finding failed its pod is not ready. Cannot be scheduled: 0/2 nodes are available: 2 node(s) " +
				"didn't match Pod's node affinity/selector.",
			"14:13:14 rollout ok revision 2 deploys 127.0.0.1:1/idle:1",
			"14:13:21 finding warning its pod is ready, but its rollout is stuck. Cannot be scheduled: 0/2 nodes are " +
				"available: 2 node(s) didn't match Pod's node affinity/selector.",
			"14:13:39 drill ok a drill",
			"14:13:46 command failed a command",
			"14:13:55 namespace ok it was deleted",
			"14:13:56 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:14:16 finding failed AgentStopping: the agent was told to stop, so other nodes get this node's VIPs",
			"14:14:16 finding failed AgentStopping: the agent was told to stop, so other nodes get this node's VIPs",
			"14:14:16 finding warning not tested: no other node has reached 10.99.0.50, or its owner other at the same" +
				" ports",
			"14:14:31 finding failed silent: its agent has sent no heartbeat for 17s",
			"14:14:31 finding failed its backup fails",
			"14:14:31 finding failed silent: its agent has sent no heartbeat for 18s",
			"14:14:31 finding warning the owner of its VIP, node other, is down",
			"site gone.example.com: 0 s up, 227 s down",
			"site web.example.com: 0 s up, 267 s down",
			"node node: measured true",
			"node other: measured true",
		},
		"42360354": {
			"14:09:58 leader ok became the leader in term 2: the history begins here",
			"14:10:00 finding warning the backups are only on the disk of the only server",
			"14:10:00 finding warning there are no nodes: pods cannot run, and there is no pod network or DNS to check",
			"14:10:00 finding warning one leads; 1 of 1 voters are healthy: losing one stops the cluster",
			"14:10:00 finding warning no node announces 10.99.0.50",
			"14:10:05 finding warning not tested: no other node of this release is Ready to probe 10.99.0.50",
			"14:10:10 finding failed another device on the network, with the MAC address 56:7d:4a:7e:88:16, has the VIP" +
				" 10.99.0.50 too",
			"14:10:11 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:10:15 finding failed no proxy serves it",
			"14:10:15 finding failed no proxy serves it",
			"14:10:15 finding warning not tested: no other node of this release is Ready to probe 10.99.0.50",
			"14:10:20 finding warning the data of these claims is in no backup: shop/data, shop/wal",
			"14:10:31 command ok sheepctl backup schedule has changed the passphrase of the backups",
			"14:10:45 finding failed no proxy serves it",
			"14:10:45 finding failed no proxy serves it",
			"14:11:07 deletion ok it was deleted",
			"14:11:07 deletion ok it was deleted",
			"14:11:15 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:11:18 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:11:21 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:11:25 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:11:34 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:11:35 finding warning all 2 replicas are on node node, and would be lost with it",
			"14:13:31 finding failed unreachable: its machine responds neither to other nodes nor to the servers",
			"14:13:31 finding warning if it is lost, 6 pod(s) of deployment/default/web, statefulset/shop/erased, " +
				"statefulset/shop/kept, statefulset/shop/member, statefulset/shop/returned and 1 more would stay Pending: " +
				"no other node is available to them",
			"14:13:31 finding warning not tested: no other node has reached 10.99.0.50, or its owner node at the same " +
				"ports",
			"14:13:31 finding warning 1 of 2 pods are ready. Node is down: its node other is not ready",
			"14:13:31 finding warning 1 of 3 pods are ready. Node is down: its node other is not ready",
			"14:13:36 finding warning all 2 replicas are on node node, and would be lost with it",
			"14:14:17 finding failed its pod is not ready. Cannot be scheduled: 0/2 nodes are available: 2 node(s) " +
				"didn't match Pod's node affinity/selector.",
			"14:14:23 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:14:28 rollout ok revision 2 deploys 127.0.0.1:1/idle:1",
			"14:14:28 finding warning its pod is ready, but its rollout is stuck. Cannot be scheduled: 0/2 nodes are " +
				"available: 2 node(s) didn't match Pod's node affinity/selector.",
			"14:14:48 deletion ok it was deleted",
			"14:14:58 deletion ok it was deleted",
			"14:15:00 drill ok a drill",
			"14:15:06 access ok access was granted as edit in namespace shop, until 2027-02-08T14:15:06Z",
			"14:15:07 command failed a command",
			"14:15:16 deletion ok it was deleted",
			"14:15:16 namespace ok it was deleted",
			"14:15:17 rollout ok revision 1 deploys 127.0.0.1:1/idle:1",
			"14:15:43 finding failed AgentStopping: the agent was told to stop, so other nodes get this node's VIPs",
			"14:15:43 finding failed AgentStopping: the agent was told to stop, so other nodes get this node's VIPs",
			"14:15:43 finding warning not tested: no other node has reached 10.99.0.50, or its owner other at the same " +
				"ports",
			"14:15:58 finding failed silent: its agent has sent no heartbeat for 17s",
			"14:15:58 finding failed silent: its agent has sent no heartbeat for 17s",
			"14:15:58 finding warning the owner of its VIP, node other, is down",
			"site gone.example.com: 0 s up, 272 s down",
			"site web.example.com: 0 s up, 338 s down",
			"node node: measured true",
			"node other: measured true",
		},
	} {
		t.Run(commit, func(t *testing.T) {
			if got := outline(earlierReport(t, commit)); !slices.Equal(got, want) {
				t.Errorf("the history has\n%q\nwant\n%q", got, want)
			}
		})
	}
}

func TestLeadsOfAnEarlierRelease(t *testing.T) {
	var got []string
	for _, e := range earlierReport(t, "61c4a640").Events {
		if e.Leads != nil {
			got = append(got, fmt.Sprintf("%s: cause unknown %t, %d suspects, %d changes",
				e.Start.Format(time.TimeOnly), e.Leads.CauseUnknown, len(e.Leads.Suspects), len(e.Leads.Changes)))
		}
	}
	want := []string{
		"20:42:51: cause unknown false, 0 suspects, 5 changes",
		"20:42:51: cause unknown false, 0 suspects, 5 changes",
		"20:43:36: cause unknown false, 0 suspects, 5 changes",
		"20:43:36: cause unknown false, 0 suspects, 5 changes",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the leads are\n%q\nwant\n%q", got, want)
	}
}

func earlierReport(t *testing.T, commit string) *history.Report {
	saved, err := backup.Open("../../backup/testdata/"+commit+"/saved.backup", []byte("the passphrase of "+commit))
	if err != nil {
		t.Fatal(err)
	}
	view := saved.Store.View()
	notes, err := readNotes(view)
	if err != nil {
		t.Fatal(err)
	}
	all := history.Query{Since: time.Hour, MayRead: func(findings.Finding) bool { return true }}
	return draft{}.open(view).Report(saved.Header.Created, all, notes)
}

// outline has a line for each warning, event, site and node.
func outline(report *history.Report) []string {
	lines := slices.Clone(report.Warnings)
	for _, e := range report.Events {
		lines = append(lines, fmt.Sprintf("%s %s %s %s", e.Start.Format(time.TimeOnly), e.Kind, e.Status, e.Message))
	}
	for _, s := range report.Sites {
		lines = append(lines, fmt.Sprintf("site %s: %d s up, %d s down", s.Host, s.UpSeconds, s.DownSeconds))
	}
	for _, n := range report.Nodes {
		measured := slices.ContainsFunc(n.Memory, func(mean *float64) bool { return mean != nil })
		lines = append(lines, fmt.Sprintf("node %s: measured %t", n.Name, measured))
	}
	return lines
}
