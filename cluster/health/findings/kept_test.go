package findings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

func TestKeptVolumesAreListed(t *testing.T) {
	s := shop(t)
	ago := func(d time.Duration) string { return now.Add(-d).Format(time.RFC3339) }
	const namespace = `{metadata: {name: %s, creationTimestamp: %q}}`
	s.Namespaces = decode[corev1.Namespace](t,
		fmt.Sprintf(namespace, "data", ago(day)), fmt.Sprintf(namespace, "reused", ago(time.Minute)), fmt.Sprintf(namespace, "shop", ago(day)))
	for i, name := range []string{"shop", "gone", "reused"} {
		const volume = `{metadata: {name: pv-%s}, spec: {claimRef: {namespace: %[1]s, name: db, uid: u}, persistentVolumeReclaimPolicy: Delete},
    status: {phase: Released, reason: ClaimDeleted, lastPhaseTransitionTime: %q}}`
		s.Volumes = append(s.Volumes, decode[corev1.PersistentVolume](t, fmt.Sprintf(volume, name, ago(time.Duration(i+1)*time.Hour)))...)
	}
	report := Judge(s)
	var got []string
	for _, k := range report.Kept {
		command := strings.Fields(k.Remedy)[:5]
		got = append(got, fmt.Sprint(k.Namespace, " ", k.Until.Sub(now).Round(time.Hour), " ", strings.Join(command, " ")))
	}
	want := []string{
		"shop 167h0m0s run `sheepctl patch pv pv-shop",
		"gone 166h0m0s run `sheepctl backup restore-namespace gone`",
		"reused 165h0m0s run `sheepctl patch pv pv-reused",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	admin := report.For("", func(_, _ string) bool { return true }, true)
	if len(admin.Kept) != 3 || admin.Namespaces != nil {
		t.Errorf("an administrator sees %+v and the namespaces %q", admin.Kept, admin.Namespaces)
	}
	tenant := report.For("", func(_, namespace string) bool { return namespace == "shop" || namespace == "reused" }, false)
	if len(tenant.Kept) != 1 || tenant.Kept[0].Namespace != "shop" || !slices.Equal(tenant.Namespaces, []string{"reused", "shop"}) {
		t.Errorf("a tenant sees %+v and the namespaces %q", tenant.Kept, tenant.Namespaces)
	}
}

func TestOnlyAForgottenClaimIsToBeBackedUp(t *testing.T) {
	for name, c := range map[string]struct {
		backup  volumebackup.Claim
		advises bool
	}{
		"forgotten": {advises: true},
		"saved":     {backup: volumebackup.Claim{Newest: now}},
		"left out":  {backup: volumebackup.Claim{OptedOut: true}},
	} {
		s := shop(t)
		s.Claims = decode[corev1.PersistentVolumeClaim](t, `{metadata: {name: files, namespace: data}, status: {phase: Bound}}`)
		c.backup.Namespace, c.backup.Name = "data", "files"
		s.VolumeBackups = &volumebackup.Status{Enabled: true, Claims: []volumebackup.Claim{c.backup}}
		if loss := lossesOf(s, "w1")[0]; loss.Kind != "volume" || strings.Contains(loss.Remedy, "back the volume up") != c.advises {
			t.Errorf("%s: the loss is %+v", name, loss)
		}
		if claim := Judge(s).Claims[0]; claim.LeftOut != c.backup.OptedOut {
			t.Errorf("%s: the claim is %+v", name, claim)
		}
	}
}
