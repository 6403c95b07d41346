package findings

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestLossOfAMachineNamesThePodsThatWait(t *testing.T) {
	const claim = `{name: data, persistentVolumeClaim: {claimName: files}}`
	for name, test := range map[string]struct {
		volume, source, annotations string
		message, remedy             string
		// whileDown is in the remedy of the workload's finding.
		whileDown string
	}{
		"no data":            {volume: `{name: data, configMap: {name: c}}`, message: "until another node has started one", whileDown: "wait until its pods are replaced"},
		"emptyDir":           {volume: `{name: data, emptyDir: {}}`, message: "lacks the data of the volume data", remedy: "run two replicas", whileDown: "wait until"},
		"emptyDir in memory": {volume: `{name: data, emptyDir: {medium: Memory}}`, message: "until another node has started one", whileDown: "wait until"},
		"hostPath for logs":  {volume: `{name: data, hostPath: {path: /var/log}}`, message: "until another node has started one", whileDown: "wait until"},
		"hostPath": {volume: `{name: data, hostPath: {path: /srv}}`, message: "its pod waits for the machine", remedy: "keep the data in a claim",
			whileDown: "sheepctl annotate --overwrite pod web-1 -n shop"},
		"disposable hostPath": {volume: `{name: data, hostPath: {path: /srv}}`, annotations: `cluster-autoscaler.kubernetes.io/safe-to-evict: "true"`,
			message: "until another node has started one", whileDown: "wait until"},
		"claim of a hostPath": {volume: claim, source: `hostPath: {path: /srv}`, message: "hostPath /srv", remedy: "shepherd.io/rebalance", whileDown: "waits for it"},
		"single writer": {volume: claim, source: `nfs: {server: files.test, path: /}`, message: "its claim files allows a single writer",
			remedy: "sheepctl taint node w0", whileDown: "sheepctl taint node w0"},
	} {
		t.Run(name, func(t *testing.T) {
			s := shop(t)
			web := decode[corev1.Pod](t, `{metadata: {annotations: {`+test.annotations+`}},
    spec: {nodeName: w0, volumes: [`+test.volume+`], containers: [{name: c, volumeMounts: [{name: data}]}]}}`)[0]
			s.Pods[0].Annotations, s.Pods[0].Spec = web.Annotations, web.Spec
			s.Claims = decode[corev1.PersistentVolumeClaim](t,
				`{metadata: {name: files, namespace: shop}, spec: {volumeName: disk, accessModes: [ReadWriteOncePod]}, status: {phase: Bound}}`)
			s.Volumes = decode[corev1.PersistentVolume](t, `{metadata: {name: disk}, spec: {`+test.source+`}}`)
			losses := slices.DeleteFunc(lossesOf(s, "w0"), func(l Loss) bool { return l.Subject != "deployment/shop/web" })
			if len(losses) != 1 || !strings.Contains(losses[0].Message, test.message) {
				t.Fatalf("losses = %+v, want one with %q", losses, test.message)
			}
			if got := losses[0].Remedy; !strings.Contains(got, test.remedy) || (got == "") != (test.remedy == "") {
				t.Errorf("remedy = %q, want %q", got, test.remedy)
			}
			s.lose(0)
			if got := findingOf(t, s, "workload:deployment/shop/web").Remedy; !strings.Contains(got, test.whileDown) {
				t.Errorf("while the node is down, the remedy is %q, want %q", got, test.whileDown)
			}
		})
	}
}

func TestLossOfAMachineBlocksACronJobWithForbid(t *testing.T) {
	for policy, want := range map[string]bool{"Forbid": true, "Allow": false} {
		s := shop(t)
		s.Controllers = decode[Controller](t,
			`{kind: CronJob, metadata: {name: bill, namespace: shop, uid: bill}, spec: {schedule: "0 3 * * *", concurrencyPolicy: `+policy+`}}`,
			`{kind: Job, metadata: {name: bill-1, namespace: shop, uid: run, ownerReferences: [{kind: CronJob, name: bill, uid: bill, controller: true}]}}`)
		s.Pods[0].OwnerReferences[0].Kind, s.Pods[0].OwnerReferences[0].UID = "Job", "run"
		blocks := func(l Loss) bool {
			return l.Subject == "cronjob/shop/bill" && strings.Contains(l.Remedy, "sheepctl taint node w0")
		}
		if losses := lossesOf(s, "w0"); slices.ContainsFunc(losses, blocks) != want {
			t.Errorf("%s: losses = %+v", policy, losses)
		}
	}
}

func TestLossOfAMachineKnowsASharedClaim(t *testing.T) {
	for mode, waits := range map[string]bool{"ReadWriteOnce": false, "ReadWriteOncePod": true} {
		s := shop(t)
		for _, c := range s.Controllers {
			c.Spec.Replicas = 2
		}
		s.Pods[0].Spec = decode[corev1.Pod](t, `{spec: {nodeName: w0, volumes: [{name: data, persistentVolumeClaim: {claimName: files}}],
    containers: [{name: c, volumeMounts: [{name: data}]}]}}`)[0].Spec
		s.Pods[0].Status.Phase = corev1.PodRunning
		peer := s.Pods[0].DeepCopy()
		peer.Name, peer.UID, peer.Spec.NodeName = "web-2", "web-2", "w1"
		s.Pods = append(s.Pods, peer)
		s.Claims = decode[corev1.PersistentVolumeClaim](t,
			`{metadata: {name: files, namespace: shop}, spec: {volumeName: disk, accessModes: [`+mode+`]}, status: {phase: Bound}}`)
		s.Volumes = decode[corev1.PersistentVolume](t, `{metadata: {name: disk}, spec: {nfs: {server: files.test, path: /}}}`)
		losses := lossesOf(s, "w0")
		if slices.ContainsFunc(losses, func(l Loss) bool { return strings.Contains(l.Message, "allows a single writer") }) != waits {
			t.Errorf("%s: losses = %+v", mode, losses)
		}
	}
}

func TestHostPathWarnsOnlyWherePodsCanLeaveIt(t *testing.T) {
	for readOnly, warns := range map[string]bool{"false": false, "true": true} {
		s := shop(t)
		s.Pods[0].Spec = decode[corev1.Pod](t, `{spec: {nodeName: w0, volumes: [{name: data, hostPath: {path: /srv}}],
    containers: [{name: c, volumeMounts: [{name: data, readOnly: `+readOnly+`}]}]}}`)[0].Spec
		if slices.ContainsFunc(everything(s), func(f Finding) bool { return f.Check == "hostpath" && f.Status == Warning }) != warns {
			t.Errorf("with readOnly %s, the warning is not %v", readOnly, warns)
		}
	}
}
