package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/gentype"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/agent/upstream"
)

// client speaks the core, discovery, networking and storage groups of the Kubernetes
// API to any live server. Its methods may be called from many goroutines.
//
// It is what client-go's own clientset is made of, for the kinds that an agent
// handles alone: the clientset links the types of every API group, which an
// agent would hold in memory and every build of it would compile.
type client struct {
	rest       rest.Interface
	discovery  rest.Interface
	networking rest.Interface
	storage    rest.Interface
	params     runtime.ParameterCodec
	time       *clusterTime
}

type (
	podClient       = *gentype.ClientWithList[*corev1.Pod, *corev1.PodList]
	nodeClient      = *gentype.ClientWithList[*corev1.Node, *corev1.NodeList]
	configMapClient = *gentype.Client[*corev1.ConfigMap]
	secretClient    = *gentype.Client[*corev1.Secret]
	claimClient     = *gentype.Client[*corev1.PersistentVolumeClaim]
	volumeClient    = *gentype.ClientWithList[*corev1.PersistentVolume, *corev1.PersistentVolumeList]
	serviceClient   = *gentype.ClientWithList[*corev1.Service, *corev1.ServiceList]
	sliceClient     = *gentype.ClientWithList[*discoveryv1.EndpointSlice, *discoveryv1.EndpointSliceList]
)

// newClient returns a client whose requests go through transport.
func newClient(transport http.RoundTripper) (*client, error) {
	scheme, clock := runtime.NewScheme(), newClusterTime()
	if err := errors.Join(corev1.AddToScheme(scheme), authenticationv1.AddToScheme(scheme), discoveryv1.AddToScheme(scheme), networkingv1.AddToScheme(scheme), storagev1.AddToScheme(scheme)); err != nil {
		return nil, fmt.Errorf("API client: %w", err)
	}
	group := func(path string, version schema.GroupVersion) (rest.Interface, error) {
		return rest.RESTClientForConfigAndClient(&rest.Config{
			Host:      "https://" + upstream.Host,
			APIPath:   path,
			UserAgent: "shepherd-agent",
			QPS:       -1, // the loops bound themselves; a limiter here would put them in one queue
			ContentConfig: rest.ContentConfig{
				ContentType:          runtime.ContentTypeProtobuf,
				AcceptContentTypes:   runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON,
				GroupVersion:         &version,
				NegotiatedSerializer: rest.CodecFactoryForGeneratedClient(scheme, serializer.NewCodecFactory(scheme)).WithoutConversion(),
			},
		}, &http.Client{Transport: clock.observe(transport)})
	}
	core, errC := group("/api", corev1.SchemeGroupVersion)
	discovery, errD := group("/apis", discoveryv1.SchemeGroupVersion)
	networking, errN := group("/apis", networkingv1.SchemeGroupVersion)
	storage, errS := group("/apis", storagev1.SchemeGroupVersion)
	if err := errors.Join(errC, errD, errN, errS); err != nil {
		return nil, fmt.Errorf("API client: %w", err)
	}
	return &client{rest: core, discovery: discovery, networking: networking, storage: storage, params: runtime.NewParameterCodec(scheme), time: clock}, nil
}

func (c *client) Pods(namespace string) podClient {
	return gentype.NewClientWithList("pods", c.rest, c.params, namespace,
		func() *corev1.Pod { return &corev1.Pod{} }, func() *corev1.PodList { return &corev1.PodList{} },
		gentype.PrefersProtobuf[*corev1.Pod]())
}

func (c *client) Nodes() nodeClient {
	return gentype.NewClientWithList("nodes", c.rest, c.params, "",
		func() *corev1.Node { return &corev1.Node{} }, func() *corev1.NodeList { return &corev1.NodeList{} },
		gentype.PrefersProtobuf[*corev1.Node]())
}

func (c *client) Claims(namespace string) claimClient {
	return gentype.NewClient("persistentvolumeclaims", c.rest, c.params, namespace,
		func() *corev1.PersistentVolumeClaim { return &corev1.PersistentVolumeClaim{} }, gentype.PrefersProtobuf[*corev1.PersistentVolumeClaim]())
}

func (c *client) Volumes() volumeClient {
	return gentype.NewClientWithList("persistentvolumes", c.rest, c.params, "",
		func() *corev1.PersistentVolume { return &corev1.PersistentVolume{} }, func() *corev1.PersistentVolumeList { return &corev1.PersistentVolumeList{} },
		gentype.PrefersProtobuf[*corev1.PersistentVolume]())
}

func (c *client) Services() serviceClient {
	return gentype.NewClientWithList("services", c.rest, c.params, "",
		func() *corev1.Service { return &corev1.Service{} }, func() *corev1.ServiceList { return &corev1.ServiceList{} },
		gentype.PrefersProtobuf[*corev1.Service]())
}

func (c *client) EndpointSlices() sliceClient {
	return gentype.NewClientWithList("endpointslices", c.discovery, c.params, "",
		func() *discoveryv1.EndpointSlice { return &discoveryv1.EndpointSlice{} }, func() *discoveryv1.EndpointSliceList { return &discoveryv1.EndpointSliceList{} },
		gentype.PrefersProtobuf[*discoveryv1.EndpointSlice]())
}

// policyClient reads NetworkPolicies, of one namespace or of all.
type policyClient struct{ c *client }

func (c *client) NetworkPolicies() policyClient { return policyClient{c} }

func (p policyClient) Namespace(name string) *gentype.ClientWithList[*networkingv1.NetworkPolicy, *networkingv1.NetworkPolicyList] {
	return gentype.NewClientWithList("networkpolicies", p.c.networking, p.c.params, name,
		func() *networkingv1.NetworkPolicy { return &networkingv1.NetworkPolicy{} }, func() *networkingv1.NetworkPolicyList { return &networkingv1.NetworkPolicyList{} },
		gentype.PrefersProtobuf[*networkingv1.NetworkPolicy]())
}

// createEvent and patchEvent try once: their caller waits as long as the server
// asks for, and counts what happens meanwhile.
func (c *client) createEvent(ctx context.Context, e *corev1.Event) error {
	return c.rest.Post().UseProtobufAsDefault().Namespace(e.Namespace).Resource("events").Body(e).MaxRetries(0).Do(ctx).Error()
}

func (c *client) patchEvent(ctx context.Context, e *corev1.Event, patch []byte) error {
	return c.rest.Patch(types.MergePatchType).Namespace(e.Namespace).Resource("events").Name(e.Name).Body(patch).MaxRetries(0).Do(ctx).Error()
}

// requestToken asks for a token of a service account.
func (c *client) requestToken(ctx context.Context, namespace, account string, r *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	answer := &authenticationv1.TokenRequest{}
	err := c.rest.Post().UseProtobufAsDefault().Namespace(namespace).Resource("serviceaccounts").Name(account).SubResource("token").Body(r).Do(ctx).Into(answer)
	return answer, err
}

func (c *client) ConfigMaps(namespace string) configMapClient {
	return gentype.NewClient("configmaps", c.rest, c.params, namespace,
		func() *corev1.ConfigMap { return &corev1.ConfigMap{} }, gentype.PrefersProtobuf[*corev1.ConfigMap]())
}

func (c *client) Secrets(namespace string) secretClient {
	return gentype.NewClient("secrets", c.rest, c.params, namespace,
		func() *corev1.Secret { return &corev1.Secret{} }, gentype.PrefersProtobuf[*corev1.Secret]())
}
