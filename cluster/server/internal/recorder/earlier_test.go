package recorder

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/history"
	"github.com/shepherd-project/shepherd/cluster/backup"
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
	} {
		t.Run(commit, func(t *testing.T) {
			saved, err := backup.Open("../../../backup/testdata/"+commit+"/saved.backup", []byte("the passphrase of "+commit))
			if err != nil {
				t.Fatal(err)
			}
			view := saved.Store.View()
			notes, err := readNotes(view)
			if err != nil {
				t.Fatal(err)
			}
			all := history.Query{Since: time.Hour, MayRead: func(findings.Finding) bool { return true }}
			report := draft{}.open(view).Report(saved.Header.Created, all, notes)
			if got := outline(report); !slices.Equal(got, want) {
				t.Errorf("the history has\n%q\nwant\n%q", got, want)
			}
		})
	}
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
