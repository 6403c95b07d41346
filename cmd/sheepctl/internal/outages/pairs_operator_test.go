//go:build linux

package outages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/operation"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// operator runs one operation on one member. The commands of `sheepctl volume` are the real code. For those that need
// SSH, it sends what package deploy sends, and acts on the simulated machines.
type operator struct {
	*dataPair
	ctx    context.Context
	member int
}

func (o *operator) pod() string   { return fmt.Sprint("db-", o.member) }
func (o *operator) claim() string { return "data-" + o.pod() }

func (o *operator) call(method, path string, in, out any) error {
	request := o.api.CoreV1().RESTClient().Verb(method).AbsPath(path).SetHeader("Accept", "application/json")
	if in != nil {
		body, err := json.Marshal(in)
		o.check(err)
		request.SetHeader("Content-Type", "application/json").Body(body)
	}
	text, err := request.DoRaw(o.ctx)
	if err != nil {
		return fmt.Errorf("%w: %.300s", err, text)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(text, out)
}

func (o *operator) patch(path, patch string) error {
	return o.api.CoreV1().RESTClient().Patch(types.MergePatchType).AbsPath(path).Body([]byte(patch)).Do(o.ctx).Error()
}

// retry repeats a step until it succeeds, or the timeout has passed.
func (o *operator) retry(step func() error) (err error) {
	within(operationTimeout, func() bool {
		err = step()
		return err == nil
	})
	return err
}

func (o *operator) until(what string, holds func() bool) error {
	if !within(operationTimeout, holds) {
		return errors.New("waited in vain until " + what)
	}
	return nil
}

func inTurn(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (o *operator) client() *volumes.Client {
	return &volumes.Client{API: o.api.CoreV1(), Namespace: dataNamespace, Out: io.Discard, Progress: io.Discard}
}

// home returns the machine of the member's data, or else any that is on.
func (o *operator) home() *machine {
	if _, v := o.stateOf(o.pod()); v != nil {
		node := resource.NodeOfVolume(v)
		if record, err := replica.Of(v); err == nil {
			node = record.Primary
		}
		if m := o.machine(node); m != nil {
			return m
		}
	}
	all := o.allMachines()
	return all[slices.IndexFunc(all, (*machine).IsOn)]
}

// addNode joins a new machine, so that no two members share one.
func (o *operator) addNode() (name string, err error) {
	if err := o.call(http.MethodGet, "/api/v1/nodes", nil, nil); err != nil {
		return "", err
	}
	name = fmt.Sprint("new", len(o.allMachines()))
	o.addMachine(name)
	o.machine(name).SetStorage(o.rows)
	return name, o.ping(name)
}

func (o *operator) ping(node string) error {
	return o.retry(func() error { return o.call(http.MethodGet, "/api/v1/nodes/"+node+"/proxy/healthz", nil, nil) })
}

func (o *operator) move() error {
	target, err := o.addNode()
	if err == nil {
		err = o.client().Move(o.ctx, o.claim(), target, false)
	}
	if err == nil && o.home().name != target {
		o.Errorf("the move has succeeded, but the claim is on %s", o.home().name)
	}
	return err
}

func (o *operator) replicate() error {
	err := o.client().Replicate(o.ctx, o.claim(), "", true)
	if _, v := o.stateOf(o.pod()); err == nil && !replica.Is(v) {
		o.Error("the conversion has succeeded, but the volume is not replicated")
	}
	return err
}

// whileStopped scales the database to 0 and back.
func (o *operator) whileStopped(work func() error) error {
	scale := func(replicas int) error {
		return o.patch("/apis/apps/v1/namespaces/data/statefulsets/db", fmt.Sprintf(`{"spec":{"replicas":%d}}`, replicas))
	}
	if err := scale(0); err != nil {
		return err
	}
	err := o.retry(func() error { return volumes.CheckUnused(o.ctx, o.api.CoreV1(), dataNamespace, o.claim()) })
	if err == nil {
		err = work()
	}
	return errors.Join(err, o.retry(func() error { return scale(o.replicas) }))
}

// acceptCopy replaces the volume's directory with a copy, which the agent refuses.
func (o *operator) acceptCopy() error {
	return o.whileStopped(func() error {
		_, v := o.stateOf(o.pod())
		if v == nil || !resource.IsLocalData(v) || handover.VolumeStateOf(v.Annotations) != handover.VolumeCreated {
			return errors.New("the claim has no directory to copy")
		}
		dir := o.home().VolumeDir(v.Name)
		rows := o.rows.rowsIn(dir)
		o.check(errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o777), putRows(dir, rows)))
		return o.retry(func() error {
			if _, now := o.stateOf(o.pod()); now == nil || now.Name != v.Name { // consent to that would give up the data
				return errors.New("the claim no longer has the copy")
			}
			return o.client().Accept(o.ctx, o.claim(), true, nil)
		})
	})
}

func (o *operator) deleteClaim() error {
	return o.whileStopped(func() error {
		defer time.Sleep(3 * time.Second)
		return o.api.CoreV1().PersistentVolumeClaims(dataNamespace).Delete(o.ctx, o.claim(), metav1.DeleteOptions{})
	})
}

func (o *operator) deleteNamespace() error {
	return o.until("the namespace is gone", func() bool {
		return apierrors.IsNotFound(o.api.CoreV1().Namespaces().Delete(o.ctx, dataNamespace, metav1.DeleteOptions{}))
	})
}

func (o *operator) setCordon(m *machine, value string) error {
	return o.patch("/api/v1/nodes/"+m.name, `{"spec":{"unschedulable":`+value+`}}`)
}

// evictAll only asks with metav1.DryRunAll.
func (o *operator) evictAll(m *machine, dryRun ...string) error {
	return o.retry(func() error {
		pods := o.api.CoreV1().Pods(dataNamespace)
		list, err := pods.List(o.ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + m.name})
		if err != nil {
			return err
		}
		for _, pod := range list.Items {
			eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: dataNamespace, Name: pod.Name}}
			eviction.DeleteOptions = &metav1.DeleteOptions{DryRun: dryRun}
			err = errors.Join(err, pods.EvictV1(o.ctx, eviction))
		}
		if err == nil && len(dryRun) == 0 && len(list.Items) > 0 {
			return errors.New("pods are stopping")
		}
		return err
	})
}

func (o *operator) drain() error {
	m := o.home()
	if err := o.setCordon(m, "true"); err != nil {
		return err
	}
	err := o.evictAll(m)
	time.Sleep(5 * time.Second)
	return errors.Join(err, o.retry(func() error { return o.setCordon(m, "null") }))
}

// withLease runs a command of `sheepctl cluster`.
func (o *operator) withLease(name string, steps ...func() error) error {
	if o.changesMachines.Swap(true) {
		return errors.New("another command holds the cluster's lease")
	}
	defer o.changesMachines.Store(false)
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: operation.LeaseName}}
	lease.Annotations = map[string]string{operation.Annotation: name}
	lease.Spec.RenewTime = &metav1.MicroTime{Time: time.Now()}
	lease.Spec.LeaseDurationSeconds = new(int32(hangTime / time.Second))
	leases := o.api.CoordinationV1().Leases(operation.Namespace)
	if _, err := leases.Create(o.ctx, lease, metav1.CreateOptions{}); err != nil {
		return err
	}
	err := inTurn(steps...)
	if errRelease := leases.Delete(o.ctx, lease.Name, metav1.DeleteOptions{}); !apierrors.IsNotFound(errRelease) {
		o.check(errRelease)
	}
	return err
}

// prepareAbsence waits until the sets and the replicated volumes can do without a machine, and cordons it.
func (o *operator) prepareAbsence(m *machine) error {
	err := o.retry(func() error {
		sets, err := volumes.ListSets("", func(path string, into any) error {
			return o.call(http.MethodGet, path, nil, into)
		})
		for _, set := range sets {
			if awaited := set.Awaited(func(p *corev1.Pod) bool { return p.Spec.NodeName == m.name }); len(awaited) > 0 {
				return fmt.Errorf("%s waits for %v", set, awaited)
			}
		}
		for _, v := range o.persistentVolumes() {
			if record, invalid := replica.Of(&v); invalid == nil && record.Needs(m.name) {
				return fmt.Errorf("volume %s has no other copy", v.Name)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return o.setCordon(m, "true")
}

func (o *operator) takeOut(m *machine) error {
	if err := o.prepareAbsence(m); err != nil {
		return err
	}
	if err := o.evictAll(m); err != nil {
		return errors.Join(err, o.setCordon(m, "null"))
	}
	m.StopAgent()
	return errors.Join(m.PowerOff(), o.api.CoreV1().Nodes().Delete(o.ctx, m.name, metav1.DeleteOptions{}))
}

func (o *operator) remove() error {
	m := o.home()
	return o.withLease(operation.Remove,
		func() error { return volumes.CheckDeparture(m.name, false, o.persistentVolumes()) },
		func() error { return o.takeOut(m) })
}

// replace ends where the command would go on with a copy over SSH.
func (o *operator) replace() error {
	m := o.home()
	var successor string
	join := func() (err error) {
		successor, err = o.addNode()
		return err
	}
	moveAll := func() (err error) {
		client := o.client()
		client.Timeout = operationTimeout
		for _, v := range o.persistentVolumes() {
			if err == nil && resource.NodeOfVolume(&v) == m.name && volumemove.SwitchOf(&v) == nil {
				err = client.MoveToSuccessor(o.ctx, v.Spec.ClaimRef.Name, successor)
			}
		}
		return err
	}
	return o.withLease("replace",
		func() error { return volumes.CheckDeparture(m.name, true, o.persistentVolumes()) },
		join, moveAll, moveAll, // the command also takes the volumes that were created meanwhile
		func() error { return o.takeOut(m) })
}

func (o *operator) reboot() error {
	m := o.home()
	restart := func() error {
		err := o.evictAll(m, metav1.DryRunAll) // the pods cannot move, so only the shutdown stops them
		if err == nil && m.IsOn() {
			m.shutDown()
			time.Sleep(10 * time.Second)
			m.powerOn()
			err = o.ping(m.name)
		}
		defer time.Sleep(5 * time.Second)
		return errors.Join(err, o.setCordon(m, "null"))
	}
	return o.withLease(operation.Reboot, func() error { return o.prepareAbsence(m) }, restart)
}

// upgrade restarts the agents, and then the server.
func (o *operator) upgrade() error {
	return o.withLease(operation.Upgrade, func() error {
		for _, m := range o.allMachines() {
			if m.IsOn() {
				m.restartAgent()
				time.Sleep(2 * time.Second)
			}
		}
		o.check(o.server("s1").Stop())
		o.startServer("s1")
		return o.retry(func() error { return o.call(http.MethodGet, "/api/v1/nodes", nil, nil) })
	})
}
