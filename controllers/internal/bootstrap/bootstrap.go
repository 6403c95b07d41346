// Package bootstrap creates the objects that every cluster has: the system namespaces and
// PriorityClasses, the Services kubernetes and kube-dns, the ServiceCIDR, and each namespace's default
// service account and CA certificate. It also records the confirmation of a restore, and labels the servers' nodes.
package bootstrap

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// APIServers tells the controller what it publishes about the API servers. Any field may be zero.
type APIServers struct {
	// Addresses returns the HOST:PORT of each server, and of those that cannot serve clients.
	Addresses    func() (all, unfit []string)
	RootCA       func() string // in PEM; "" while it is unknown
	ClientCA     func() string // in PEM; without it, RootCA verifies clients too
	FrontProxyCA func() string // in PEM
}

// serverInfo is what one pass has gathered from APIServers.
type serverInfo struct {
	servers, unfit                 []string
	rootCA, clientCA, frontProxyCA string
}

func (api APIServers) gather(_ context.Context, w *plan.World) {
	var info serverInfo
	if api.Addresses != nil {
		info.servers, info.unfit = api.Addresses()
	}
	if api.RootCA != nil {
		info.rootCA = api.RootCA()
	}
	info.clientCA = info.rootCA
	if api.ClientCA != nil {
		info.clientCA = api.ClientCA()
	}
	if api.FrontProxyCA != nil {
		info.frontProxyCA = api.FrontProxyCA()
	}
	w.Gathered = info
}

// describe changes with the servers and with the CA.
func (api APIServers) describe() (text string) {
	if api.Addresses != nil {
		text = fmt.Sprint(api.Addresses())
	}
	if api.RootCA != nil {
		text += api.RootCA()
	}
	return text
}

// Controller returns the controller of the built-in objects.
func Controller(c *config.Config, api APIServers) plan.Controller {
	return plan.Controller{
		Name:        "bootstrap",
		Period:      c.NamespacePeriod,
		FixedPeriod: true,
		Kinds: []string{res.Namespaces, res.ServiceAccounts, res.ConfigMaps, res.Services, res.EndpointSlices,
			res.ServiceCIDRs, res.PriorityClasses, res.Roles},
		Kicks:           kicks,
		Affects:         affects,
		Sweeps:          []string{res.Namespaces},
		SkipAdmission:   true,
		PassWithoutKeys: true,
		Poll:            api.describe,
		Gather:          api.gather,
		Plan:            Plan,
	}
}

// Plan creates the system namespaces and PriorityClasses, each namespace's default service account
// and CA certificate, the ServiceCIDR, and the Services kube-dns and default/kubernetes.
func Plan(w *plan.World) (*plan.Plan, error) {
	p, info := &plan.Plan{}, plan.GatheredAs[serverInfo](w)
	if err := planAccounts(w, p, info.rootCA); err != nil {
		return nil, err
	}
	p.Begin(endpointslice.ServiceKey(metav1.NamespaceDefault, kubernetesService)) // every pass plans the rest
	for _, name := range resource.SystemNamespaces() {
		if w.View.Get(fsm.Key{Resource: res.Namespaces, Name: name}) != nil {
			continue
		}
		ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		w.PrepareForCreate(ns)
		c := (&plan.Change{}).Create(ns)
		if name == metav1.NamespaceSystem { // it cannot be deleted, so the cluster is new
			markNewCluster(w, c)
		}
		p.Add(c)
	}
	for _, class := range resource.SystemPriorityClasses() {
		if w.View.Get(plan.KeyOf(class)) == nil {
			w.PrepareForCreate(class)
			p.Add((&plan.Change{}).Create(class))
		}
	}
	planRestoreConfirmation(w, p)
	planExtensionAuth(w, p, info)
	if err := planPodTokens(w, p); err != nil {
		return nil, err
	}
	if err := planServiceNetwork(w, p, w.NamespaceActive(metav1.NamespaceSystem)); err != nil {
		return nil, err
	}
	if !w.NamespaceActive(metav1.NamespaceDefault) {
		return p, nil // when it exists the next pass begins at once
	}
	service, ok, err := plan.Get[*corev1.Service](w, res.Services, metav1.NamespaceDefault, kubernetesService)
	if err != nil {
		return nil, err
	}
	if !ok {
		p.Add(createKubernetesService(w, info.servers))
		return p, nil
	}
	if service.DeletionTimestamp == nil {
		return p, planServerEndpoints(w, p, service, info)
	}
	return p, nil
}

func affects(i *plan.Impact) {
	switch {
	case i.Key.Resource == res.Namespaces:
		i.Add(i.Key)
	case i.Key.Name == resource.RootCAConfigMap, i.Key.Name == resource.DefaultAccount:
		i.Add(fsm.Key{Resource: res.Namespaces, Name: i.Key.Namespace})
	case i.Key == fsm.Key{Resource: res.ConfigMaps, Namespace: metav1.NamespaceSystem, Name: extensionAuth}:
		// Every pass plans this ConfigMap, so it is the first to get a new CA. The namespaces need not wait for the sweep.
		i.AddAll(i.View.List(res.Namespaces, ""))
	}
}

// kicks selects the objects that bootstrap creates or waits for.
func kicks(e fsm.Event) bool {
	switch e.Object.Key.Resource {
	case res.Services, res.EndpointSlices:
		return strings.HasPrefix(e.Object.Key.Name, kubernetesService) || e.Object.Key.Name == resource.DNSService
	case res.ConfigMaps:
		return e.Object.Key.Name == resource.RootCAConfigMap || e.Object.Key.Name == extensionAuth
	case res.Roles:
		return e.Object.Key.Name == extensionAuthReader
	}
	return true
}
