package world

import (
	"net/http"
	"net/netip"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/csidriver"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
)

const kubeletDir = "/var/lib/kubelet"

// startCSIController starts the drivers' controller on a machine of its own.
func (w *world) startCSIController() {
	d := w.newDaemon(plan.CSI, netip.MustParseAddr("10.0.2.2"))
	d.main = func() error {
		client := &http.Client{Transport: w.admin.Transport.(*http.Transport).Clone()} // its connections end with this process
		(&csidriver.Controller{Storage: w.storage, Gate: &d.gate, Revision: w.safety.LastRevision, Send: func(method, path, body string) ([]byte, error) {
			return request(client, w.anyServer(), method, path, body)
		}}).Run()
		return nil
	}
	d.start()
}

// startPlugins starts the node plugins, which run until the power is cut. A full disk delays their start.
func (n *nodeDaemon) startPlugins() {
	for _, driver := range []string{csidriver.Attaching, csidriver.Direct} {
		n.Start(func() {
			for ; ; time.Sleep(restartDelay) {
				n.w.trace.Logf(n.Name, "the plugin of %s exits: %v", driver, n.csi.Serve(driver, kubeletDir))
			}
		})
	}
}

// volumeUsers returns the pods that really run.
func (w *world) volumeUsers() map[csidriver.Pod]bool {
	users := map[csidriver.Pod]bool{}
	for node, pods := range w.running() {
		for _, pod := range pods {
			users[csidriver.Pod{Node: node, UID: pod.UID}] = true
		}
	}
	return users
}

func (w *world) leakedVolumes(view *fsm.View) error {
	return w.storage.Leaks(func(name string) bool { return view.Get(fsm.Key{Resource: "persistentvolumes", Name: name}) != nil })
}
