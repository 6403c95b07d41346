package volumemove

import (
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// AnnotationSwitch on a PersistentVolume holds a Switch. Its JSON is a stored format.
const AnnotationSwitch = "shepherd.io/volume-switch"

// Place names a volume's directory. Node is empty for a volume that is not local.
type Place struct {
	Node   string `json:"node,omitempty"`
	Volume string `json:"volume,omitempty"`
}

func (p Place) String() string {
	switch {
	case p.Volume == "":
		return "another node"
	case p.Node == "":
		return "the replicated volume " + p.Volume
	}
	return "local-volumes/" + p.Volume + " on node " + p.Node
}

// Switch says that a claim has left a volume for another one.
type Switch struct {
	To Place `json:"to"`
	// Copied says that the other volume began as a copy of this one. Otherwise the claim has got other data.
	Copied bool `json:"copied,omitempty"`
	// Automatic says that a restore has chosen that data, and no operator.
	Automatic bool `json:"automatic,omitempty"`
	// Claim and Time are zero if they are unknown.
	Claim types.UID `json:"claim,omitempty"`
	Time  time.Time `json:"time,omitzero"`
	// ReleasedAs is the UID in the volume's claimRef, which is that of no claim. A new binding voids the annotation.
	ReleasedAs types.UID `json:"releasedAs,omitempty"`
}

// IsChoice reports whether an operator has given up the volume's data. It is false for nil.
func (s *Switch) IsChoice() bool { return s != nil && !s.Copied && !s.Automatic }

// Release takes a volume from its claim, retains it, and records the switch. It changes v, and sets Claim itself.
func (s Switch) Release(v *corev1.PersistentVolume) {
	s.Claim = v.Spec.ClaimRef.UID
	s.Time = s.Time.UTC().Truncate(time.Second)
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, AnnotationSwitch, encode(s))
	WaitChoice.End().Apply(v)
	v.Spec.ClaimRef.UID = s.ReleasedAs
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
}

// SwitchOf returns nil unless a volume's claim has left it for another one.
func SwitchOf(v *corev1.PersistentVolume) *Switch {
	if v.Spec.ClaimRef == nil {
		return nil
	}
	if text := v.Annotations[AnnotationSwitch]; text != "" {
		s := &Switch{}
		if json.Unmarshal([]byte(text), s) != nil || s.ReleasedAs != v.Spec.ClaimRef.UID {
			return nil
		}
		return s
	}
	if !IsOriginal(v) {
		return nil
	}
	m := Of(v) // v0.8.0 has moved it
	for _, pair := range m.Volumes {
		if pair.Source == v.Name {
			return &Switch{To: Place{m.To, pair.Target}, Copied: true, Time: m.Since}
		}
	}
	return nil
}
