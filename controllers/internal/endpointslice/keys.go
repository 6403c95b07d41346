package endpointslice

import (
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// ServiceKey returns the key of a Service.
func ServiceKey(namespace, name string) fsm.Key {
	return fsm.Key{Resource: res.Services, Namespace: namespace, Name: name}
}

// ServiceOf returns the key of the Service that a slice's label names.
func ServiceOf(slice *discoveryv1.EndpointSlice) fsm.Key {
	return ServiceKey(slice.Namespace, slice.Labels[discoveryv1.LabelServiceName])
}

// OfService returns the index term for the slices of a Service.
func OfService(service fsm.Key) index.Term {
	return index.Label(res.EndpointSlices, service.Namespace, discoveryv1.LabelServiceName, service.Name)
}
