package resource

import (
	"encoding/binary"
	"encoding/hex"
	"slices"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
)

// Source is a source of randomness: a *rand.Rand of math/rand or math/rand/v2, which tests can seed.
type Source interface{ Uint64() uint64 }

// NewUID returns a random version 4 UUID.
func NewUID(r Source) types.UID {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:8], r.Uint64())
	binary.BigEndian.PutUint64(b[8:], r.Uint64())
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	text := hex.EncodeToString(b[:])
	return types.UID(text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:])
}

// suffixAlphabet has no vowels, so that suffixes spell no words, as in Kubernetes.
const suffixAlphabet = "bcdfghjklmnpqrstvwxz2456789"

const (
	suffixLength    = 5
	maxGenerateName = 63 - suffixLength
)

// GenerateName returns base, cut to fit, with five random characters.
func GenerateName(r Source, base string) string {
	if len(base) > maxGenerateName {
		base = base[:maxGenerateName]
	}
	return base + Suffix(r, suffixLength)
}

// Suffix returns n random characters from an alphabet that spells no words.
func Suffix(r Source, n int) string {
	text := make([]byte, n)
	for i := range text {
		text[i] = suffixAlphabet[r.Uint64()%uint64(len(suffixAlphabet))]
	}
	return string(text)
}

// SetCreated fills the metadata that the server sets on creation and clears
// what a client may not set. now is the cluster time; it is cut to seconds.
// The generation is PrepareForCreate's.
func SetCreated(obj metav1.Object, uid types.UID, now time.Time) {
	obj.SetUID(uid)
	obj.SetCreationTimestamp(metav1.NewTime(now.UTC().Truncate(time.Second)))
	obj.SetDeletionTimestamp(nil)
	obj.SetDeletionGracePeriodSeconds(nil)
	obj.SetResourceVersion("")
	obj.SetSelfLink("")
}

// SetDeleted marks an object as being deleted: it may take grace seconds from
// now on. A second call may only shorten. It reports whether anything changed.
func SetDeleted(obj metav1.Object, now time.Time, grace int64) bool {
	at := metav1.NewTime(now.UTC().Truncate(time.Second).Add(time.Duration(grace) * time.Second))
	if old := obj.GetDeletionTimestamp(); old != nil {
		if oldGrace := obj.GetDeletionGracePeriodSeconds(); oldGrace == nil || grace >= *oldGrace || grace > 0 && !at.Before(old) {
			return false
		}
	} else if obj.GetGeneration() > 0 {
		obj.SetGeneration(obj.GetGeneration() + 1)
	}
	switch o := obj.(type) {
	case *crd:
		markDefinitionTerminating(o, now)
	case *corev1.Namespace:
		o.Status.Phase = corev1.NamespaceTerminating
	}
	obj.SetDeletionTimestamp(&at)
	obj.SetDeletionGracePeriodSeconds(&grace)
	return true
}

// StampStatus fills in the times that the server sets when a client writes a status.
func StampStatus(new, old runtime.Object, now time.Time) {
	stamp := metav1.NewTime(now.UTC().Truncate(time.Second))
	switch n := new.(type) {
	case *corev1.PersistentVolume:
		was, at := &old.(*corev1.PersistentVolume).Status, &n.Status.LastPhaseTransitionTime
		if n.Status.Phase != was.Phase && (*at == nil || (*at).Equal(was.LastPhaseTransitionTime)) {
			*at = ptr.To(stamp)
		}
		defaults.Value(at, was.LastPhaseTransitionTime.DeepCopy())
	case *certificatesv1.CertificateSigningRequest:
		for i := range n.Status.Conditions {
			c := &n.Status.Conditions[i]
			if was := requestCondition(old.(*certificatesv1.CertificateSigningRequest), c.Type); was != nil && was.Status == c.Status {
				defaults.Value(&c.LastTransitionTime, was.LastTransitionTime)
			}
			defaults.Value(&c.LastUpdateTime, stamp)
			defaults.Value(&c.LastTransitionTime, stamp)
		}
	}
}

func addFinalizer(obj metav1.Object, name string) {
	if !slices.Contains(obj.GetFinalizers(), name) {
		obj.SetFinalizers(append(obj.GetFinalizers(), name))
	}
}

func setLabel(obj metav1.Object, key, value string) {
	labels := obj.GetLabels()
	if labels == nil {
		labels = map[string]string{}
	}
	labels[key] = value
	obj.SetLabels(labels)
}
