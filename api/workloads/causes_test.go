package workloads

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// misleading has the phrases that earlier releases used for several causes.
const misleading = `Liveness: failed calling webhook, exceeded quota, secret "volume" not found`

func statedWarning(uid, reason, at string, cause wire.Cause, message string) string {
	metadata := fmt.Sprintf("{metadata: {annotations: {%s: %s}}, ", wire.AnnotationCause, cause)
	return strings.Replace(warningAbout(uid, reason, at, message), "{", metadata, 1)
}

func TestStatedCauseOfADenialDecides(t *testing.T) {
	for cause, want := range map[wire.Cause]string{
		wire.CauseServiceAccount: "ServiceAccount is missing",
		wire.CauseQuota:          "Quota exceeded",
		wire.CauseQuotaRequests:  "Denied by a quota",
		wire.CausePodSecurity:    "Denied by Pod Security",
		wire.CauseWebhookDenial:  "Denied by a webhook",
		wire.CauseWebhookFailure: "Webhook fails",
		wire.CauseOther:          "Creation is denied",
		"OfALaterRelease":        "Creation is denied",
	} {
		const spec = "spec: {replicas: 1, template: {spec: {serviceAccountName: robot}}}"
		deployment := denied(misleading)
		deployment["replicasets"] = object("rs", "web", old, spec)
		deployment["events"] = statedWarning("rs", "FailedCreate", recent, cause, misleading)
		set := objects{"statefulsets": object("db", "", old, spec), "events": statedWarning("db", "FailedCreate", recent, cause, misleading)}
		for _, o := range []objects{deployment, set} {
			got := causeIn(t, o)
			if got.Reason != want || cause == wire.CauseServiceAccount && !strings.Contains(got.Remedy, "create serviceaccount robot -n ns") {
				t.Errorf("%s: got %+v, want %q", cause, got, want)
			}
		}
	}
}

func TestCauseOfAPodsProblem(t *testing.T) {
	pod := func(rest, events string) objects { return web("", object("p", "rs", old, rest), events) }
	stated := func(reason string, cause wire.Cause, message string) string {
		return statedWarning("p", reason, justNow, cause, message)
	}
	earlier := func(reason, message string) string { return warningAbout("p", reason, justNow, message) }
	crashing := container("restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 3}}")
	withoutClaims := strings.Replace(unschedulable("untolerated taint {volume: x}"), "{persistentVolumeClaim: {claimName: data}}", "", 1)
	provisioning := strings.Replace(unschedulable("reworded"), "Unschedulable", "WaitingForVolume", 1)
	for name, c := range map[string]struct {
		objects objects
		want    string // in the reason or the remedy
	}{
		"a volume":             {pod(isCreating, stated("FailedMount", wire.CauseVolume, misleading)), "Volume not available"},
		"a Secret":             {pod(isCreating, stated("FailedMount", wire.CauseConfiguration, "reworded")), "Configuration error"},
		"no node for a volume": {pod(unschedulable("reworded"), stated("FailedScheduling", wire.CauseVolume, "reworded")), "Volume not available"},
		"no node":              {pod(unschedulable(misleading), stated("FailedScheduling", wire.CauseOther, misleading)), "Cannot be scheduled"},
		"a driver provisions":  {pod(provisioning, stated("FailedScheduling", wire.CauseOther, "before")), "Volume not available"},
		"a liveness probe":     {pod(crashing, stated("Unhealthy", wire.CauseLivenessProbe, "Readiness")), "crashes; check the probe"},
		"a readiness probe":    {pod(crashing, stated("Unhealthy", wire.CauseReadinessProbe, misleading)), "crashes; read the output"},

		"earlier: a volume named secret": {pod(isCreating, earlier("FailedMount", `volume "secret": no mount`)), "Volume not available"},
		"earlier: a key":                 {pod(isCreating, earlier("FailedMount", `key "k" of secret "s" not found`)), "Configuration error"},
		"earlier: a driver's Secret":     {pod(isCreating, earlier("FailedMount", `read Secret ns/s: secrets "s" not found`)), "Configuration error"},
		"earlier: a taint named volume":  {pod(withoutClaims, ""), "Cannot be scheduled"},
		"earlier: a liveness probe":      {pod(crashing, earlier("Unhealthy", "Liveness probe failed")), "crashes; check the probe"},
		"earlier: a readiness probe":     {pod(crashing, earlier("Unhealthy", "Readiness probe failed")), "crashes; read the output"},
		"earlier: no requests":           {denied("exceeded quota: q: each container must specify requests.cpu"), "Denied by a quota"},
	} {
		if got := causeIn(t, c.objects); !strings.Contains(got.Reason+"; "+got.Remedy, c.want) {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}
