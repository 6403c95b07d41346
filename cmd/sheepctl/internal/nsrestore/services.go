package nsrestore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// A Service keeps each of its cluster IPs and node ports that is free, because clients and firewalls know them.

// addressAttempts limits the requests for free addresses, which another client may take first.
const addressAttempts = 4

// address is one cluster IP or node port of a Service.
type address struct {
	field string // as the API names it in a refusal
	name  string // such as "node port 30080"
	value any
	// set changes the Service. nil leaves the choice to the cluster.
	set func(value any)
}

func serviceAddresses(service *unstructured.Unstructured) (all []address) {
	spec, _ := service.Object["spec"].(map[string]any) // a missing one has no addresses
	ips, _ := spec["clusterIPs"].([]any)
	for i, ip := range ips {
		if ip != corev1.ClusterIPNone {
			set := func(value any) { setClusterIP(spec, i, value) }
			all = append(all, address{fmt.Sprintf("spec.clusterIPs[%d]", i), fmt.Sprint("cluster IP ", ip), ip, set})
		}
	}
	addPort := func(path string, parent map[string]any, key string) {
		set := func(value any) {
			parent[key] = value
			if value == nil {
				delete(parent, key)
			}
		}
		if port := parent[key]; port != nil {
			all = append(all, address{path + "." + key, fmt.Sprint("node port ", port), port, set})
		}
	}
	for i, port := range items(service, "spec", "ports") {
		addPort(fmt.Sprintf("spec.ports[%d]", i), port, "nodePort")
	}
	addPort("spec", spec, "healthCheckNodePort")
	return all
}

// setClusterIP with nil also removes the later IPs, because the list can have no gap.
func setClusterIP(spec map[string]any, i int, value any) {
	ips, _ := spec["clusterIPs"].([]any) // an earlier call may have removed it
	switch {
	case i >= len(ips):
	case value != nil:
		ips[i] = value
		spec["clusterIP"] = ips[0]
	case i > 0:
		spec["clusterIPs"] = ips[:i]
	default:
		delete(spec, "clusterIP")
		delete(spec, "clusterIPs")
	}
}

// removeClusterIPs lets the cluster choose them, or keep those that the Service has.
func removeClusterIPs(service *unstructured.Unstructured) {
	if text(service, "spec", "clusterIP") != corev1.ClusterIPNone {
		unstructured.RemoveNestedField(service.Object, "spec", "clusterIP")
		unstructured.RemoveNestedField(service.Object, "spec", "clusterIPs")
	}
}

// readAddresses notes which Service of the cluster has each address.
func (r *Restore) readAddresses(ctx context.Context) error {
	list, err := r.Dynamic.Resource(corev1.SchemeGroupVersion.WithResource(services)).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	r.now.addresses = map[string]string{}
	for _, service := range list.Items {
		for _, a := range serviceAddresses(&service) {
			r.now.addresses[a.name] = service.GetNamespace() + "/" + service.GetName()
		}
	}
	return nil
}

// noteTakenAddresses tells the plan's reader which addresses of a Service will change.
func (p *planner) noteTakenAddresses(s *step) {
	manifest := s.DeepCopy()
	if s.action == overwrite {
		removeClusterIPs(manifest)
	}
	var notes []string
	for _, a := range serviceAddresses(manifest) {
		owner := p.now.addresses[a.name]
		note := fmt.Sprintf("its %s changes, because service %s has it", a.name, owner)
		if owner != "" && owner != s.GetNamespace()+"/"+s.GetName() && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	s.note = strings.Join(notes, "; ")
}

// request creates or updates an object. dryRun is as in the API's options.
type request func(manifest *unstructured.Unstructured, dryRun []string) (*unstructured.Unstructured, error)

// send makes a request. If the API refuses addresses of a Service, it repeats the request with others for those.
func (r *Restore) send(s *step, manifest *unstructured.Unstructured, do request) (*unstructured.Unstructured, error) {
	written, err := do(manifest, nil)
	if s.resource != services {
		return written, err
	}
	wanted := serviceAddresses(manifest)
	for range addressAttempts {
		refused := refusedAddresses(manifest, err)
		if len(refused) == 0 {
			break
		}
		if manifest, err = r.reassign(manifest, refused, do); err != nil {
			return nil, err
		}
		written, err = do(manifest, nil)
	}
	if err != nil {
		return nil, err
	}
	got := byField(serviceAddresses(written))
	for _, a := range wanted {
		if now, found := got[a.field]; !found {
			fmt.Fprintf(r.Progress, "Warning: %s has lost its %s, which is not available\n", s, a.name)
		} else if now.name != a.name {
			fmt.Fprintf(r.Progress, "Warning: %s has the %s, because its %s is not available\n", s, now.name, a.name)
		}
	}
	return written, nil
}

func byField(addresses []address) map[string]address {
	index := map[string]address{}
	for _, a := range addresses {
		index[a.field] = a
	}
	return index
}

// refusedAddresses returns the fields that an error names. It returns none if one of them is no address.
func refusedAddresses(service *unstructured.Unstructured, err error) (fields []string) {
	refusal, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsInvalid(err) || refusal.ErrStatus.Details == nil {
		return nil
	}
	addresses := byField(serviceAddresses(service))
	for _, cause := range refusal.ErrStatus.Details.Causes {
		if _, isAddress := addresses[cause.Field]; !isAddress {
			return nil
		}
		fields = append(fields, cause.Field)
	}
	return fields
}

// reassign returns a copy of a Service with free addresses in the refused fields. It gets those from a dry
// run, because an empty field is not enough: a second IP needs a first one, and two ports may share a node port.
func (r *Restore) reassign(
	service *unstructured.Unstructured, refused []string, do request,
) (*unstructured.Unstructured, error) {
	draft := service.DeepCopy()
	for _, a := range serviceAddresses(draft) {
		if slices.Contains(refused, a.field) {
			a.set(nil)
		}
	}
	var offers map[string]address
	for range addressAttempts {
		offered, err := do(draft, []string{metav1.DryRunAll})
		if err != nil {
			return nil, err
		}
		offers = byField(serviceAddresses(offered))
		// Another Service of the backup may still be waiting for its own address.
		if !slices.ContainsFunc(refused, func(field string) bool { return r.saved.hasAddress(offers[field].name) }) {
			break
		}
	}
	service = service.DeepCopy()
	successors := map[string]any{} // by the name of the refused address
	for _, a := range serviceAddresses(service) {
		if !slices.Contains(refused, a.field) {
			continue
		}
		if successors[a.name] == nil {
			successors[a.name] = offers[a.field].value
		}
		a.set(successors[a.name])
	}
	return service, nil
}

func (s *Saved) hasAddress(name string) bool {
	isIt := func(a address) bool { return a.name == name }
	return slices.ContainsFunc(s.objects, func(o *object) bool {
		return o.resource == services && slices.ContainsFunc(serviceAddresses(o.Unstructured), isIt)
	})
}
