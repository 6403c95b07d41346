package lifecycle

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
)

func applying(manifest string) string { return "echo '" + manifest + "' | sheepctl apply -f -" }

func denying(app string) string {
	return applying(`{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny-` + app +
		`"}, "spec": {"podSelector": {"matchLabels": {"app": "` + app + `"}}}}`)
}

// TestChangesBehindOutages breaks a site in ways for which the findings have no rule, without a pause between them.
// doctor and the history must show the change.
//
//gate:release outages
func TestChangesBehindOutages(t *testing.T) {
	o := newOutages(t)
	// A restart writes the time in whole seconds, so the command refuses two within one second.
	const restart = "; sleep 1; sheepctl rollout restart deployment/web; sheepctl rollout status deployment/web"
	o.laptop.ok(`sheepctl create secret generic mode --from-literal=FAULT=none
		sheepctl create configmap address --from-literal=DATABASE=db:8080
		sheepctl set env deployment/web --from=secret/mode
		sheepctl set env deployment/web --from=configmap/address
		sheepctl rollout status deployment/web`)
	// That release is rightly a suspect until a request succeeds more than 5 s after its rollout.
	// And in a leader's first two minutes, the history does not tell two outages apart by their dates.
	<-time.After(2 * time.Minute)
	o.awaitSite()
	mode := func(to string) string {
		return `sheepctl patch secret mode -p '{"stringData": {"FAULT": "` + to + `"}}'` + restart
	}
	address := func(to string) string {
		return `sheepctl patch configmap address -p '{"data": {"DATABASE": "` + to + `"}}'` + restart
	}
	port := func(to string) string {
		return `sheepctl patch service db -p '{"spec": {"ports": [{"port": 8080, "targetPort": ` + to + `}]}}'`
	}
	for _, row := range []struct{ change, do, undo string }{
		{"networkpolicy/default/deny-db was created", denying("db"), "sheepctl delete networkpolicy deny-db"},
		{"statefulset/default/db was edited", "sheepctl scale sts db --replicas=0", "sheepctl scale sts db --replicas=1"},
		{"secret/default/mode was edited: data.FAULT", mode("fail"), mode("none")},
		{"configmap/default/address was edited", address("nowhere:8080"), address("db:8080")},
		{"service/default/db was edited", port("9"), port("8080")},
		{
			"resourcequota/default/none was created", "sheepctl create quota none --hard=pods=0; sheepctl delete pod db-0",
			"sheepctl delete quota none",
		},
	} {
		o.row = row.change
		o.laptop.ok(row.do)
		o.awaitChange(row.change)
		o.laptop.ok(row.undo)
		o.awaitSite()
		o.wantNoFailure()
	}
	checktest.Prove(t, o.laptop.try, checktest.Case{
		Check: "webhook", Subject: "validatingwebhookconfiguration/dead", Status: "failed", Quiet: true,
		Break: func(*testing.T) {
			o.laptop.ok(applying(`{"apiVersion": "admissionregistration.k8s.io/v1",
				"kind": "ValidatingWebhookConfiguration", "metadata": {"name": "dead"},
				"webhooks": [{"name": "dead.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
				"clientConfig": {"service": {"namespace": "default", "name": "front", "port": 80}},
				"rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]}]}`))
		},
		Remedy: "sheepctl delete",
	})
	o.laptop.ok("sheepctl image import /builds/web.tar 2>&1", "no agent runs", "--all-nodes")
	if out := o.hosts["north"].ok("sheepctl image import /builds/web.tar 2>&1"); strings.Contains(out, "no agent") {
		t.Errorf("on a node: %s", out)
	}
}

// byTool is the field manager in the line of a change.
var byTool = regexp.MustCompile(`(was \w+) by [\w-]+`)

// awaitChange also types the commands that look into the application.
func (o *outages) awaitChange(change string) {
	o.poll("the site fails", func() error {
		if o.visitSite() == nil {
			return errors.New("it works")
		}
		return nil
	})
	shows := func(command string) (out string) {
		o.poll(command+" shows the change", func() error {
			out = o.laptop.ok(command + " || true")
			// Only the lines below that heading begin with a distance.
			if !matches(`changed before:\n(\s+\d+ \w+  .*\n)*\s+\d+ \w+  `+change, byTool.ReplaceAllString(out, "$1")) {
				return errors.New(out)
			}
			return nil
		})
		return out
	}
	out := shows("sheepctl doctor | grep -v ^ok")
	o.t.Log(out)
	if strings.Contains(out, "rollout undo") {
		o.wrong("doctor blames a release")
	}
	for _, command := range regexp.MustCompile("sheepctl (logs|network trace)[^`\n]*").FindAllString(out, -1) {
		o.laptop.ok(command)
	}
	shows("sheepctl history --since 1s")
}
