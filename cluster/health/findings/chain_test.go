package findings

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
)

const siteKey = "site:host/shop.test:ingress/shop/web"

func before(d time.Duration) metav1.Time { return metav1.NewTime(now.Add(-d)) }

// story is what has happened to the shop, whose database is in the namespace data. The site has failed for a minute.
type story struct {
	steps []func(*State)
	// chain has the keys of the site's first suspect and of its causes, and remedy is a part of that of the last one.
	// A suspect that is no finding has its subject there, and that of its last cause.
	chain, remedy string
	unrelated     bool
}

func (y story) state(t *testing.T) *State {
	s := shop(t)
	s.Claims = decode[corev1.PersistentVolumeClaim](t,
		`{metadata: {namespace: data, name: files}, spec: {volumeName: pv}, status: {phase: Bound}}`)
	s.Volumes[0].Name = "pv"
	s.Volumes[0].Spec.Local = &corev1.LocalVolumeSource{Path: "pv"}
	s.Nodes[1].Labels = map[string]string{corev1.LabelHostname: "w1"}
	s.Pods[1].Labels = map[string]string{"app": "db"}
	s.Services = append(s.Services, decode[corev1.Service](t, `{metadata: {name: db, namespace: data}, spec: {selector: {app: db}}}`)...)
	s.EndpointSlices = append(s.EndpointSlices, decode[discoveryv1.EndpointSlice](t,
		`{metadata: {namespace: data, labels: {kubernetes.io/service-name: db}}, endpoints: [{nodeName: w1}]}`)...)
	s.Controllers = decode[Controller](t,
		`{kind: Deployment, metadata: {name: web, namespace: shop, uid: web}, spec: {replicas: 1}}`,
		`{kind: StatefulSet, metadata: {name: db, namespace: data, uid: db}, spec: {replicas: 1, serviceName: db}}`)
	s.Probes[siteURL] = Probe{Code: 500, Reached: true, Onset: routetable.Onset{Began: 55 * time.Second, Worked: 70 * time.Second}}
	namesDatabase(s)
	for _, step := range y.steps {
		step(s)
	}
	return s
}

func steps(list ...func(*State)) []func(*State) { return list }

func namesDatabase(s *State) {
	const web = `{"kind": "Deployment", "metadata": {"name": "web", "namespace": "shop", "uid": "web"}, "spec": {"replicas": 1,
		"template": {"spec": {"containers": [{"env": [{"value": "postgres://shop:secret@db.data:5432/shop"}]}]}}}}`
	if err := s.Controllers[0].UnmarshalJSON([]byte(web)); err != nil {
		panic(err)
	}
}

func namesNothing(s *State) {
	s.Controllers[0].Spec.Template.Spec = new(Controller).Spec.Template.Spec
}

func forgetsOnset(s *State) { s.Probes[siteURL] = Probe{Code: 500, Reached: true} }

func cordoned(age time.Duration) func(*State) {
	return func(s *State) {
		s.Nodes[1].Spec.Unschedulable = true
		s.Nodes[1].Spec.Taints = []corev1.Taint{
			{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule, TimeAdded: new(before(age))},
		}
	}
}

func evicted(s *State) {
	db := s.Pods[1]
	db.CreationTimestamp, db.Spec.NodeName = before(50*time.Second), ""
	db.Status = corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{
		{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: "no node"},
	}}
}

func shutDown(s *State) {
	s.Nodes[1].Status.Conditions = []corev1.NodeCondition{
		{Type: corev1.NodeReady, Status: corev1.ConditionFalse, LastTransitionTime: before(time.Minute)},
		{Type: conditionShutdown, Status: corev1.ConditionTrue, Reason: problemReason, LastTransitionTime: before(time.Minute)},
	}
}

func powerCut(s *State) { wire.SetVerdict(s.Nodes[1], wire.Unreachable, now.Add(-time.Minute)) }

// returned lets the node come back 20 s ago, and the database 3 s ago.
func returned(lastEnd string) func(*State) {
	return func(s *State) {
		s.Nodes[1].Status.Conditions[0].LastTransitionTime = before(20 * time.Second)
		ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: before(3 * time.Second)}
		end := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: lastEnd, FinishedAt: before(time.Minute)}}
		s.Pods[1].Status = corev1.PodStatus{
			Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{ready},
			ContainerStatuses: []corev1.ContainerStatus{{RestartCount: 1, LastTerminationState: end}},
		}
	}
}

func failsToPull(s *State) {
	waiting := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}
	s.Pods[1].CreationTimestamp = before(50 * time.Second)
	s.Pods[1].Status = corev1.PodStatus{Phase: corev1.PodPending, ContainerStatuses: []corev1.ContainerStatus{{State: waiting}}}
}

func during(command string, victims ...string) func(*State) {
	return func(s *State) {
		s.Maintenance = true
		s.Operation = &Operation{Command: command, Victims: victims, Since: now.Add(-5 * time.Minute)}
	}
}

func moves(s *State) {
	move := volumemove.Move{ID: "m", From: "w1", To: "w0", Phase: volumemove.Stopping, Since: now.Add(-time.Minute)}
	move.Volumes = []volumemove.Pair{{Source: "pv"}}
	s.Volumes[0] = move.Into(s.Volumes[0])
}

func losesDirectory(s *State) {
	s.Volumes[0].Annotations = map[string]string{handover.AnnotationVolumeState: string(handover.VolumeMissing)}
	s.Pods[1].CreationTimestamp = before(70 * time.Second)
	s.Pods[1].Status = corev1.PodStatus{Phase: corev1.PodPending}
}

func fillsDisk(s *State) {
	full := wire.Space{Bytes: wire.Fill{Used: 100 << 30, Capacity: 100 << 30}}
	s.Usage = map[string]Usage{"w1": {NodeUsage: &wire.NodeUsage{
		Disks:  []wire.DiskUsage{{Path: "/data", Space: full}},
		Claims: []wire.ClaimUsage{{Namespace: "data", Name: "files", Disk: "/data"}},
	}}}
}

func deletesService(s *State) { s.Services, s.EndpointSlices = s.Services[:1], s.EndpointSlices[:1] }

func expectsNoService(s *State) {
	s.Controllers[1].Spec.ServiceName = ""
	s.Pods[1].Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 5432}}}}
}

const (
	ofDatabase = "workload:statefulset/data/db"
	restarted  = "statefulset/data/db"
	ofNode     = ofDatabase + " node:node/w1"
	ofCordon   = ofDatabase + " operation:node/w1"
	ofCommand  = ofNode + " operation:cluster"
)

var stories = map[string]story{
	"nothing else":               {remedy: "check the Service's ports"},
	"a cordon alone":             {steps: steps(cordoned(time.Minute)), remedy: "check the Service's ports"},
	"a drain":                    {steps: steps(cordoned(time.Minute), evicted), chain: ofCordon, remedy: "`sheepctl uncordon w1`"},
	"a drain after a new leader": {steps: steps(cordoned(day), evicted, forgetsOnset), chain: ofCordon},
	"a drain and a shutdown": {steps: steps(cordoned(2*time.Minute), evicted, shutDown), chain: ofNode + " operation:node/w1",
		remedy: "power its machine on, and run `sheepctl uncordon w1`"},
	"a drain and a power cut": {steps: steps(cordoned(2*time.Minute), evicted, powerCut), chain: ofNode, remedy: "`sheepctl uncordon w1`"},
	"a shutdown":              {steps: steps(shutDown), chain: ofNode, remedy: "power its machine on"},
	"a node that has joined": {
		steps: steps(returned("Completed"), func(s *State) { s.Nodes[1].CreationTimestamp = before(25 * time.Second) }),
		chain: restarted,
	},
	"a node that has returned": {steps: steps(returned("Completed")), chain: restarted + " node/w1"},

	"a reboot":            {steps: steps(during("reboot"), cordoned(time.Minute), shutDown), chain: ofCommand, remedy: "`sheepctl cluster reboot`"},
	"the end of a reboot": {steps: steps(during("reboot"), returned("Completed")), chain: restarted + " cluster"},
	"the drain of a replacement": {steps: steps(during("replace"), cordoned(time.Minute), evicted),
		chain: ofCordon + " operation:cluster"},
	"the move of a replacement": {steps: steps(during("replace"), moves, evicted),
		chain: ofDatabase + " operation:pvc/data/files operation:cluster"},
	"a drill": {steps: steps(during("", "w1"), powerCut), chain: ofCommand, remedy: "a drill's fault ends"},

	"a power cut during a reboot":         {steps: steps(during("reboot"), powerCut), chain: ofNode, unrelated: true},
	"its end":                             {steps: steps(during("reboot"), returned("ContainerStatusUnknown")), chain: restarted + " node/w1", unrelated: true},
	"a shutdown during an upgrade":        {steps: steps(during("upgrade"), shutDown), chain: ofNode, unrelated: true},
	"a drain during an upgrade":           {steps: steps(during("upgrade"), cordoned(time.Minute), evicted), chain: ofCordon, unrelated: true},
	"a drain before a reboot":             {steps: steps(during("reboot"), cordoned(time.Hour), evicted), chain: ofCordon, unrelated: true},
	"a power cut beside a drill's victim": {steps: steps(during("", "w0"), powerCut), chain: ofNode, unrelated: true},

	"a shutdown after a drill": {steps: steps(during("", "w1"), shutDown), chain: ofNode, unrelated: true},
	"a power cut after a drill": {
		steps: steps(during("", "w1"), powerCut, func(s *State) { s.Operation.Until = now.Add(-80 * time.Second) }),
		chain: ofNode, unrelated: true,
	},

	"a move":                                 {steps: steps(moves, evicted), chain: ofDatabase + " operation:pvc/data/files", remedy: "--cancel"},
	"a missing volume":                       {steps: steps(losesDirectory), chain: ofDatabase + " claim:pvc/data/files", remedy: "mount its disk"},
	"a full disk":                            {steps: steps(fillsDisk), chain: "node-disk:node/w1:/data", remedy: "delete files"},
	"a full disk that the site may not need": {steps: steps(fillsDisk, namesNothing)},
	"a deleted Service":                      {steps: steps(deletesService), chain: "service/data/db"},
	"one that only another tenant expects":   {steps: steps(deletesService, expectsNoService)},
	"one that nobody names":                  {steps: steps(deletesService, namesNothing)},
	"a bad image":                            {steps: steps(failsToPull), chain: ofDatabase, remedy: "check the image name"},
	"that of another tenant":                 {steps: steps(failsToPull, namesNothing)},
}

// chainOfSuspect returns the site itself if the suspect is no finding.
func chainOfSuspect(r *Report, site Finding) (chain []string, end Finding) {
	if len(site.Leads.Suspects) == 0 {
		return nil, site
	}
	suspect := site.Leads.Suspects[0]
	byKey := map[string]Finding{}
	for f := range r.All() {
		byKey[f.Key] = f
		if f.Subject == suspect.Subject {
			end = f
		}
	}
	if end.Key == "" {
		chain = []string{suspect.Subject}
		if suspect.CausedBy != nil {
			chain = append(chain, suspect.CausedBy.Subject)
		}
		return chain, site
	}
	for chain = []string{end.Key}; end.CausedBy != ""; chain = append(chain, end.Key) {
		end = byKey[end.CausedBy]
	}
	return chain, end
}

func TestChainOfCauses(t *testing.T) {
	for name, y := range stories {
		t.Run(name, func(t *testing.T) {
			r := Judge(y.state(t))
			site := r.Findings[0]
			if site.Key != siteKey || !site.Leads.CauseUnknown {
				t.Fatalf("no object proves that the site needs the database, but: %s", outline(r))
			}
			chain, end := chainOfSuspect(r, site)
			if got := strings.Join(chain, " "); got != y.chain {
				t.Fatalf("the suspect is %q, want %q: %s", got, y.chain, outline(r))
			}
			if !strings.Contains(end.Remedy, y.remedy) || site.Planned || site.Unrelated != y.unrelated {
				t.Errorf("want %q in the remedy, and unrelated %t: %+v\n%+v", y.remedy, y.unrelated, end, site)
			}
			// The site's owner may read nothing else.
			own := r.For("", func(_, namespace string) bool { return namespace == "shop" }, false)
			for _, secret := range []string{"w1", "data/", "files"} {
				if text := fmt.Sprint(own); strings.Contains(text, secret) {
					t.Errorf("the tenant learns of %s: %s", secret, text)
				}
			}
		})
	}
}

func TestPodThatWasStoppedForItsClaimHasTheDiskAsItsCause(t *testing.T) {
	s := story{steps: steps(fillsDisk)}.state(t)
	s.Usage["w1"].Disks[0].Bytes.Used = 94 << 30
	killed := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 137, FinishedAt: before(10 * time.Second)}}
	s.Pods[1].Status = corev1.PodStatus{Phase: corev1.PodFailed, Reason: "Evicted", ContainerStatuses: []corev1.ContainerStatus{{State: killed}}}
	if f := findingWithKey(t, s, ofDatabase); f.CausedBy != "node-disk:node/w1:/data" {
		t.Errorf("it has another cause: %+v", f)
	}
}

func TestImpliedCauseIsReportedOnlyWhileItExplainsSomething(t *testing.T) {
	for _, list := range [][]func(*State){steps(returned("Completed"), during("reboot")), steps(deletesService), steps(moves)} {
		s := story{steps: list}.state(t)
		s.Probes[siteURL] = Probe{Code: 200, Reached: true}
		if got := outline(Judge(s)); got != "" {
			t.Errorf("the site works, and the findings are %s", got)
		}
	}
}

func TestSymptomsHaveTheRemedyOfTheLastCause(t *testing.T) {
	r := Judge(stories["a drain"].state(t))
	const want = "run `sheepctl uncordon w1`. The claim files ties the pod db-0 to node w1"
	if remedy := r.Workloads[0].Cause.Remedy; !strings.Contains(remedy, want) {
		t.Errorf("the workload's remedy is %q", remedy)
	}
	s := stories["a drill"].state(t)
	if drill := findingWithKey(t, s, ofDatabase); !strings.Contains(drill.Remedy, "That takes two nodes with") {
		t.Errorf("where no node can replicate, its remedy is %q", drill.Remedy)
	}
	allowReplicas(s)
	drill := findingWithKey(t, s, ofDatabase)
	if !strings.Contains(drill.Remedy, "`sheepctl volume replicate data/files`") {
		t.Errorf("in a drill, its remedy is %q", drill.Remedy)
	}
}

func TestChainPassesAFindingThatIsLeftOut(t *testing.T) {
	s := stories["a shutdown"].state(t)
	s.Services[0].Spec.Selector = s.Pods[1].Labels
	s.Pods[0].Labels, s.EndpointSlices = s.Pods[1].Labels, nil
	s.Pods[0].Spec.NodeName = "w1"
	r := Judge(s).For("shop", func(resource, _ string) bool { return resource != "deployments.apps" }, true)
	if got := outline(r); !strings.HasPrefix(got, "failed node node/w1 [site host/shop.test]") {
		t.Errorf("got %s", got)
	}
}

func TestWorkloadsThatNameEachOtherAreOnlySuspects(t *testing.T) {
	s := story{}.state(t)
	s.Controllers[1] = decode[Controller](t, `{kind: StatefulSet, metadata: {name: db, namespace: data, uid: db},
    spec: {replicas: 1, template: {spec: {containers: [{args: ["--peer=web.shop"]}]}}}}`)[0]
	s.EndpointSlices = nil
	for _, p := range s.Pods {
		p.Status = *decode[corev1.PodStatus](t, `{phase: Running, containerStatuses: [{state: {terminated: {exitCode: 1}}}]}`)[0]
	}
	if r := Judge(s); len(r.Findings) != 2 || verdictOn(r.Findings[0]) != "[statefulset/data/db] [] []" {
		t.Errorf("got %s", outline(r))
	}
}

func TestFirstStartIsNotBlamedOnACordon(t *testing.T) {
	for created, want := range map[time.Duration]string{
		10 * time.Second: "failed site host/shop.test planned",
		day:              "failed operation node/w1 [site host/shop.test] [workload deployment/shop/web]",
	} {
		s := story{steps: steps(cordoned(time.Minute))}.state(t)
		s.Journal = fixedJournal{left: now.Add(-10 * time.Second)}
		s.Controllers[0].Metadata.CreationTimestamp = now.Add(-created)
		s.Pods[0].CreationTimestamp, s.Pods[0].Status = before(10*time.Second), corev1.PodStatus{}
		s.EndpointSlices = s.EndpointSlices[1:]
		if got, _, _ := strings.Cut(outline(Judge(s)), ", "); got != want {
			t.Errorf("for a workload that is %v old, got %s, want %s", created, got, want)
		}
	}
}

func TestCommandExplainsOnlyItsOwnServer(t *testing.T) {
	const refused, silent = wire.CauseRefused, wire.CauseOther
	for name, c := range map[string]struct {
		steps   []func(*State)
		cause   wire.Cause
		planned bool
	}{
		"an upgrade restarts it":          {steps(during("upgrade")), refused, true},
		"a power cut during an upgrade":   {steps(during("upgrade")), silent, false},
		"a reboot stops its machine":      {steps(during("reboot")), silent, true},
		"a reboot is at another machine":  {steps(during("reboot"), cordoned(time.Minute)), silent, false},
		"it is a drill's victim":          {steps(during("", "s1")), silent, true},
		"a drill has hit another machine": {steps(during("", "s2")), silent, false},
	} {
		s := story{steps: c.steps}.state(t)
		s.Status.Members[1] = wire.Member{Name: "s1", Role: wire.RoleVoter, Detail: "does not respond", Cause: c.cause}
		f := findingWithKey(t, s, "server:server/s1")
		if (f.CausedBy == operationKey) != c.planned || f.Planned != c.planned || f.Unrelated == c.planned {
			t.Errorf("%s: %+v", name, f)
		}
	}
}

func TestDrainExplainsOnlyABriefDisconnectionOfCopies(t *testing.T) {
	for podAge, want := range map[time.Duration]string{5 * time.Second: "operation:node/w1", 2 * time.Minute: ""} {
		s := story{steps: steps(cordoned(3 * time.Minute))}.state(t)
		r := replica.New("uid", 0, replica.FirstPort, 1<<30, "w0", "w1")
		r.New, r.Primary, r.Copies[1].State = false, "w0", replica.Current
		s.Volumes[0].Spec.NodeAffinity = nil
		s.Volumes[0] = r.Into(s.Volumes[0])
		for _, n := range s.Nodes {
			n.Status.DeclaredFeatures = []string{replica.Feature}
			n.Labels = map[string]string{corev1.LabelHostname: n.Name}
		}
		s.Pods[1].CreationTimestamp, s.Pods[1].Spec.NodeName = before(podAge), "w0"
		if f := findingWithKey(t, s, "replicas:pvc/data/files"); f.CausedBy != want {
			t.Errorf("%v after the handover: %+v", podAge, f)
		}
	}
}

func TestNodeThatBootsExplainsLostPodPackets(t *testing.T) {
	for want, list := range map[string][]func(*State){"node:node/w1": steps(returned("Completed")), "": nil} {
		s := story{steps: list}.state(t)
		lost := corev1.NodeCondition{Type: conditionPodNetwork, Status: corev1.ConditionTrue, Reason: problemReason}
		s.Nodes[0].Status.Conditions = append(s.Nodes[0].Status.Conditions, lost)
		if f := findingWithKey(t, s, "node:node/w0:PodNetworkUnreachable"); f.CausedBy != want {
			t.Errorf("want the cause %q: %+v", want, f)
		}
	}
}
