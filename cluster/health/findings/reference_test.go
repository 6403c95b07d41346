package findings

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// manual says when each check warns or fails, in the words of the manual.
var manual = map[string]struct{ link, warning, failed string }{
	"access":      {warning: "a grant reaches more than its role suggests"},
	"api":         {warning: "the kubeconfig leads to only one server"},
	"api-address": {failed: "a server cannot own the address of `--api-address`"},
	"api-address-route": {
		warning: "that address is not tested, because its owner is changing",
		failed:  "a server does not reach that address",
	},
	"attachment": {
		link:    "storage.md#csi",
		warning: "a CSI volume is attached to a node that is not Ready",
		failed:  "attaching or detaching fails, or takes over 2 minutes",
	},
	"audit-log": {link: "security.md#audit-log", failed: "the audit log cannot be written"},
	"backup": {
		warning: "no schedule, a backup that has shrunk to less than a tenth, or a failed trial restore",
		failed:  "a target fails, or two scheduled backups were missed",
	},
	"clone":       {failed: "a [clone](hosts.md#cloned-machines) of a server has tried to start in the last 5 minutes"},
	"ca-rotation": {warning: "a replacement of the CA is not complete", failed: "a server cannot read its record"},
	"capacity": {
		warning: "a machine's pods would fit on no other node. This estimate ignores disruption budgets and attach limits",
	},
	"certificate": {
		warning: "the certificate of a machine, of the kubeconfig or of the CA is due for renewal",
		failed:  "it has expired, or is not valid yet",
	},
	"checks": {link: "#after-a-failover", warning: "it is `unknown` while other checks have not run"},
	"claim": {
		warning: "a claim stays Pending",
		failed: "the volume is gone; its directory is [missing or was replaced](storage.md#a-missing-or-replaced-directory); an " +
			"[unused copy is newer](recovery.md#an-unused-copy-with-newer-data); or the claim was [deleted while a pod uses " +
			"it](storage.md#a-claim-that-was-deleted-by-mistake)",
	},
	"claim-space": {link: "#disks-and-claims", warning: "85% used, or full within 6 hours", failed: "95% used"},
	"clock":       {warning: "a clock is 1 s off", failed: "a clock is 1 minute off"},
	"data-dir":    {failed: "a server would not find its data after a restart"},
	"disk-space":  {warning: "a server has under 2 GiB free", failed: "a server has under 128 MiB free"},
	"dns":         {failed: "a node's cluster DNS address does not respond"},
	"dns-upstream": {
		warning: "no upstream DNS server has responded since the agent's start",
		failed:  "the upstream DNS servers have stopped responding. Several nodes share one finding",
	},
	"failover": {link: "failures.md#a-lost-node", warning: "a setting turns early failover off"},
	"fsync": {
		link:    "sizing.md#disks",
		warning: "the median sync takes 10 ms, or one sync takes 250 ms",
		failed:  "the median sync takes 250 ms",
	},
	"hostpath": {warning: "the data in a `hostPath` depends on one machine"},
	"image": {
		warning: "one machine has the only copy of an image, or pods run the former build of a [moved tag](images.md#move-a-tag)",
	},
	"ingress": {
		warning: "an annotation or a path has no effect, or the sites' address depends on one machine",
		failed:  "an Ingress or a route, such as a GRPCRoute, is not served",
	},
	"load-balancer": {
		warning: "a Service's port is taken on some nodes",
		failed:  "a Service of type LoadBalancer has no address",
	},
	"lost-writes": {failed: "acknowledged writes were lost"},
	"node": {
		link:    "failures.md#a-lost-node",
		warning: "the cluster has no nodes",
		failed:  "a node is unreachable or unhealthy",
	},
	"node-disk": {link: "#disks-and-claims", warning: "85% used, or full within 6 hours", failed: "95% used"},
	"notify":    {link: "notifications.md", warning: "a target gets no notifications"},
	"oidc":      {failed: "the provider does not respond with its signing keys"},
	"operation": {
		link:    "#planned-findings",
		warning: "a drain, a move, a drill or a command interrupts something",
		failed:  "the interruption takes a workload or a site down",
	},
	"pending": {warning: "a restore is not confirmed, the cluster is a rehearsal, or a command has not finished"},
	"pod-network": {
		link:    "#faults-of-the-network",
		warning: "a node has [refused an outside machine](networking.md#who-can-connect)",
		failed:  "packets between the pods of two nodes are lost, or use a public address without encryption",
	},
	"quorum": {warning: "one more loss would stop the cluster", failed: "the servers have no quorum"},
	"repair": {
		link:    "repair.md",
		warning: "a server has repaired damaged data within 7 days",
		failed:  "it has done so repeatedly",
	},
	"replicas": {
		warning: "a replicated volume has only one copy",
		failed:  "the volume is unavailable, or its copies differ",
	},
	"server":       {warning: "a server is not a voter", failed: "a server is unreachable or unhealthy"},
	"server-links": {warning: "an agent's link to one server is cut", failed: "a server does not reach another"},
	"service": {
		link:    "#services",
		warning: "a Service selects no pods, and pods with its port have no Service",
		failed:  "a selector or the name of a `targetPort` is mistyped",
	},
	"settings": {
		warning: "the servers disagree on a setting",
		failed:  "they disagree on a setting that is fixed when the cluster is created",
	},
	"site": {
		link: "sites.md",
		warning: "the current leader has never reached the site, the site has [lost its " +
			"route](sites.md#a-site-that-loses-its-route), or its allow list [refuses " +
			"everybody](sites.md#an-allow-list-that-refuses-everybody)",
		failed: "no ready endpoint, a 5xx status, no response in 5 s, or [visitors' errors](sites.md#errors-of-visitors)",
	},
	"site-certificate": {
		warning: "a renewal fails or is 2 hours late, or the certificate [expires soon](#certificates)",
		failed:  "the certificate is missing or invalid",
	},
	"spread":        {warning: "one machine has all replicas of a workload, or too many [members of a database](members.md)"},
	"storage-quota": {warning: "80% used", failed: "95% used"},
	"unsupported":   {warning: "a workload needs something that Shepherd does not provide"},
	"variables":     {warning: "a Secret or a ConfigMap has changed after running pods read it into their variables"},
	"version": {
		link:    "upgrade.md#supported-releases",
		warning: "the machines run different builds",
		failed:  "a server or an agent is older than the last release",
	},
	"vip": {
		link:    "#faults-of-the-network",
		warning: "no node announces the VIP, or no node has tested it",
		failed:  "the network does not deliver the VIP, or another device has it",
	},
	"volume-backup": {
		warning: "a claim in no backup, a backup that has shrunk to less than a tenth, a database's pods that were [saved at " +
			"different times](members.md#backups), a failed trial restore, or a target that is served inside the cluster",
		failed: "a target fails, or two scheduled backups were missed",
	},
	"webhook": {
		link:    "#webhooks",
		warning: "a webhook with `failurePolicy: Fail` cannot be called",
		failed:  "such a webhook blocks new pods",
	},
	"workload": {
		link:    "#workloads",
		warning: "pods are missing or die repeatedly, a Job has failed or hangs, or a paused Deployment holds back a change",
		failed:  "no pod is ready, or a dead webhook refuses new pods",
	},
}

func TestChecksReferencePage(t *testing.T) {
	const path = "../../../cmd/docs/findings.md"
	const marker = "<!-- This table is generated: UPDATE_GOLDEN=1 go test ./cluster/health/findings -run ReferencePage -->\n\n"
	table := "| check | warning | failed |\n|---|---|---|\n"
	listed := 0
	for _, c := range checks {
		if c.name == "" { // it relays the findings of other checks
			continue
		}
		row, found := manual[c.name]
		if !found {
			t.Fatalf("say in the variable manual when the check %q warns or fails", c.name)
		}
		name := "`" + c.name + "`"
		if row.link != "" {
			name = fmt.Sprintf("[%s](%s)", name, row.link)
		}
		table += fmt.Sprintf("| %s | %s | %s |\n", name, row.warning, row.failed)
		listed++
	}
	if listed != len(manual) {
		t.Errorf("the manual has %d checks, but only %d are declared", len(manual), listed)
	}

	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(page), marker)
	_, after, _ := strings.Cut(rest, "\n\n")
	want := before + marker + table + "\n" + after
	if os.Getenv("UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Errorf("%s is out of date. %s", path, marker)
	}
}
