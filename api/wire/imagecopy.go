package wire

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// A node copies the image of one of its pods from another node through a server, with
// GET /api/v1/namespaces/NAMESPACE/pods/NAME/images. Without ImageParamBlob the response is an
// ImageSources. With it, the response is that blob, compressed with zstd; a layer is named by its
// diff ID. The server passes on the same parameters to the agents that may have the image.
const (
	// PathImageOffers on an agent responds with the ImageOffers for an image name.
	PathImageOffers = "/images/offers"
	// PathImageBlob on an agent responds with one blob of an offer.
	PathImageBlob = "/images/blob"

	// HeaderNodeCredentials lists the IDs of the node's own registry credentials, one per value.
	HeaderNodeCredentials = "Shepherd-Node-Credentials"
)

// Query parameters of these requests.
const (
	ImageParamName     = "image"    // as the pod names it
	ImageParamDigest   = "digest"   // of the manifest or index, if the caller knows it
	ImageParamImported = "imported" // "true": only an imported image will do
	ImageParamSiblings = "siblings" // "true": only a digest that the pod's workload runs will do
	ImageParamBlob     = "blob"
	ImageParamNode     = "node" // at a server the node that sends; at an agent the one that receives
)

// The ConfigMap in which sheepctl records what administrators have imported. Its key has one
// NAME@DIGEST per line.
const (
	ImportRecordNamespace = "kube-system"
	ImportRecordName      = "shepherd-imported-images"
	ImportRecordKey       = "images"
)

// ImageOffer is an image that a node has under a name.
type ImageOffer struct {
	Digest string `json:"digest"`          // of the manifest
	Index  string `json:"index,omitempty"` // of the multi-platform index above it
	// Provisional says that the node has the image only on the word of one other node. It does not
	// confirm that the name has this digest.
	Provisional bool `json:"provisional,omitempty"`
	Imported    bool `json:"imported,omitempty"`
	// Grants say who could have pulled it; see MatchGrants.
	Grants []string `json:"grants,omitempty"`
	// Unsendable says that an earlier release stored the image, without what it takes to send it.
	Unsendable bool `json:"unsendable,omitempty"`
}

// HasDigest reports whether digest is that of the manifest or of the index.
func (o *ImageOffer) HasDigest(digest string) bool {
	return digest != "" && (digest == o.Digest || digest == o.Index)
}

// ImageSources is a server's decision which image a pod gets, and from which nodes.
type ImageSources struct {
	Digest string `json:"digest"`
	// Provisional says that the digest holds only for the pod's workload.
	Provisional bool `json:"provisional,omitempty"`
	// Reason says why it is this digest, for an event.
	Reason string        `json:"reason"`
	Nodes  []ImageSource `json:"nodes"` // in the order in which to try them
}

// ImageSource is a node from which a pod may get an image.
type ImageSource struct {
	Node     string   `json:"node"`
	Imported bool     `json:"imported,omitempty"`
	Grants   []string `json:"grants"` // only those that the pod meets
}

// GrantPublic is the grant of an image that needs no credentials.
const GrantPublic = "public"

const nodeCredentialPrefix = "node:"

// NodeCredentialID identifies a password, token or key in a node's configuration.
func NodeCredentialID(secret []byte) string {
	return fmt.Sprintf("%s%x", nodeCredentialPrefix, sha256.Sum256(secret))
}

// IsNodeCredentialID reports whether an ID is of that kind. Only those may come from a node.
func IsNodeCredentialID(id string) bool { return strings.HasPrefix(id, nodeCredentialPrefix) }

// SecretCredentialIDs identifies an image pull Secret twice, as the kubelet does: by its UID, which
// survives a rotation of the password, and by its content, which a copy has too.
func SecretCredentialIDs(secret *corev1.Secret) []string {
	for _, key := range []string{corev1.DockerConfigJsonKey, corev1.DockerConfigKey} {
		if data, ok := secret.Data[key]; ok {
			return []string{fmt.Sprintf("secret:%s/%s/%s", secret.Namespace, secret.Name, secret.UID), fmt.Sprintf("content:%x", sha256.Sum256(data))}
		}
	}
	return nil
}

// Grant is met by whoever has all of these credentials. Empty IDs are left out.
func Grant(ids ...string) string {
	if ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == "" }); len(ids) == 0 {
		return GrantPublic
	}
	return strings.Join(ids, " ")
}

// MatchGrants returns the grants that the credentials with these IDs meet. An image has a grant for
// each set of credentials that its registry has accepted, and one met grant is enough.
func MatchGrants(grants, ids []string) (met []string) {
	lacks := func(id string) bool { return !slices.Contains(ids, id) }
	for _, grant := range grants {
		if grant == GrantPublic || !slices.ContainsFunc(strings.Split(grant, " "), lacks) {
			met = append(met, grant)
		}
	}
	return met
}

// ShortImageName is an image's name without the parts that may be left out, so that two spellings
// of one name are equal.
func ShortImageName(image string) string {
	image = strings.TrimPrefix(strings.TrimPrefix(strings.TrimPrefix(image, "index.docker.io/"), "docker.io/"), "library/")
	if !strings.ContainsAny(image[strings.LastIndexByte(image, '/')+1:], ":@") {
		image += ":latest"
	}
	return image
}
