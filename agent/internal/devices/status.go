package devices

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
)

// Report writes the extended resources into a Node's status, whose lists must not be nil. Capacity counts
// all devices, and allocatable the healthy ones. A resource that an administrator has put into the
// capacity is allocatable in full. m may be nil.
func (m *Manager) Report(st *corev1.NodeStatus) {
	if m == nil {
		return
	}
	maps.DeleteFunc(st.Allocatable, func(name corev1.ResourceName, _ apiresource.Quantity) bool { return IsExtended(string(name)) })
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, amount := range st.Capacity {
		if r := m.resources[string(name)]; r == nil && IsExtended(string(name)) {
			st.Allocatable[name] = amount
		} else if r != nil && !r.listed { // its capacity stays for the grace period
			if st.Allocatable[name] = count(0); r.lostAt.IsZero() {
				st.Capacity[name] = count(0)
			}
		}
	}
	for name, r := range m.resources {
		if r.listed {
			st.Capacity[corev1.ResourceName(name)], st.Allocatable[corev1.ResourceName(name)] = count(len(r.devices)), count(len(r.healthy(name)))
		}
	}
}

func count(n int) apiresource.Quantity {
	return *apiresource.NewQuantity(int64(n), apiresource.DecimalSI)
}

// Device is one device of a plugin.
type Device struct {
	Resource, ID string
	NUMANodes    []int64
	// Health is unknown while the plugin is not connected.
	Health corev1.ResourceHealthStatus
}

func (r *resource) describe(name, id string) Device {
	d := Device{Resource: name, ID: id, Health: corev1.ResourceHealthStatusUnknown}
	for _, node := range r.devices[id].GetTopology().GetNodes() {
		d.NUMANodes = append(d.NUMANodes, node.ID)
	}
	if r.isHealthy(id) {
		d.Health = corev1.ResourceHealthStatusHealthy
	} else if r.listed {
		d.Health = corev1.ResourceHealthStatusUnhealthy
	}
	return d
}

func (r *resource) healthy(name string) (devices []Device) {
	for _, id := range slices.Sorted(maps.Keys(r.devices)) {
		if r.isHealthy(id) {
			devices = append(devices, r.describe(name, id))
		}
	}
	return devices
}

// Allocatable returns the healthy devices, whether pods hold them or not.
func (m *Manager) Allocatable() (devices []Device) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.resources)) {
		devices = append(devices, m.resources[name].healthy(name)...)
	}
	return devices
}

// Held returns the devices of a container, grouped by resource. m may be nil.
func (m *Manager) Held(uid, container string) (devices []Device) {
	for _, a := range m.record(uid).list() {
		if a.Container == container {
			m.mu.Lock()
			for _, id := range a.IDs {
				devices = append(devices, m.resources[a.Resource].describe(a.Resource, id))
			}
			m.mu.Unlock()
		}
	}
	return devices
}

// A container's status has at most this many devices, and none with a longer ID. Some plugins count
// memory in thousands of devices, and the servers limit the size of a status.
const maxReported, maxReportedID = 64, 128

// Health returns a container's allocatedResourcesStatus. m may be nil.
func (m *Manager) Health(uid, container string) (out []corev1.ResourceStatus) {
	devices := slices.DeleteFunc(m.Held(uid, container), func(d Device) bool { return len(d.ID) > maxReportedID })
	slices.SortStableFunc(devices, func(a, b Device) int { return cmp.Compare(b.Health, a.Health) }) // healthy ones last
	devices = devices[:min(len(devices), maxReported)]
	slices.SortFunc(devices, func(a, b Device) int { return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.ID, b.ID)) })
	for _, d := range devices {
		if len(out) == 0 || string(out[len(out)-1].Name) != d.Resource {
			out = append(out, corev1.ResourceStatus{Name: corev1.ResourceName(d.Resource)})
		}
		last := &out[len(out)-1]
		last.Resources = append(last.Resources, corev1.ResourceHealth{ResourceID: corev1.ResourceID(d.ID), Health: d.Health})
	}
	return out
}
