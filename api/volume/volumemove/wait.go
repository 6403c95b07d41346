package volumemove

import (
	"encoding/json"
	"hash/crc32"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Wait is stored in these annotations of a PersistentVolume, and only this file reads or writes them. v0.11.0 knows
// all but the last one. So a cluster that goes back to it still waits, and a wait that it has ended stays ended.
const (
	markUncompared = "shepherd.io/volume-uncompared"
	// markSetAside holds the UID in the volume's claimRef, so a new binding voids it.
	markSetAside = "shepherd.io/volume-held"
	// markChoice holds the printed Choice, which no program reads.
	markChoice = "shepherd.io/volume-later-data"
	// markCandidates holds a storedChoice.
	markCandidates = "shepherd.io/volume-choice"
	// holdPrefix begins the ID of the Request of WaitRequested.
	holdPrefix = "wait-"
)

// WaitReason says why a restore keeps pods from a volume. A volume can have several reasons.
type WaitReason uint8

const (
	// WaitUncompared lasts from the beginning of `cluster restore` until that has compared the copies of the claim.
	// The volume's node starts no pod on it.
	WaitUncompared WaitReason = 1 << iota
	// WaitRequested asks the leader to take the claim from this volume, and to give it one without a directory.
	// That volume then has WaitChoice, and this one WaitSetAside. No switch is recorded.
	WaitRequested
	// WaitChoice lasts until an operator chooses the claim's data, because other data may be newer than its backup.
	WaitChoice
	// WaitSetAside marks a volume that no operator has taken since. Its claim may have gone on with other data.
	WaitSetAside
)

// Wait is why pods do not get a volume. The zero value means that nothing waits.
type Wait struct {
	Reason WaitReason
	// Choice is set for WaitChoice.
	Choice *Choice
	// Request is set for WaitRequested. Its Node and Adopt name the volume on which the pods are to wait.
	Request Request
}

// storedChoice is a stored format. It counts only beside the text that was printed from it.
type storedChoice struct {
	Choice
	Printed uint32 `json:"printed"` // the CRC-32 of markChoice
}

// Has reports whether the wait has a reason.
func (w Wait) Has(reason WaitReason) bool { return w.Reason&reason != 0 }

// WaitOf is the one reader.
func WaitOf(v *corev1.PersistentVolume) (w Wait) {
	if v.Annotations[markUncompared] != "" {
		w.Reason |= WaitUncompared
	}
	if uid := v.Annotations[markSetAside]; uid != "" && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == types.UID(uid) {
		w.Reason |= WaitSetAside
	}
	if text := v.Annotations[AnnotationRequest]; text != "" {
		r, err := ParseRequest(text)
		if id, holds := strings.CutPrefix(r.ID, holdPrefix); holds && err == nil {
			w.Reason |= WaitRequested
			w.Request, w.Request.ID = r, id
		}
	}
	if printed := v.Annotations[markChoice]; printed != "" {
		w.Reason |= WaitChoice
		var stored storedChoice
		err := json.Unmarshal([]byte(v.Annotations[markCandidates]), &stored)
		if err != nil || stored.Printed != crc32.ChecksumIEEE([]byte(printed)) {
			stored.Choice = Choice{Earlier: printed}
		}
		w.Choice = &stored.Choice
	}
	return w
}

// Marks is a change of a volume's annotations, as in a merge patch: nil removes one.
type Marks map[string]any

// Begin is the one writer. It returns the change that adds the wait's reasons to a volume.
func (w Wait) Begin(v *corev1.PersistentVolume) Marks {
	m := Marks{}
	if w.Has(WaitUncompared) {
		m[markUncompared] = "true"
	}
	if w.Has(WaitSetAside) {
		m[markSetAside] = string(v.Spec.ClaimRef.UID)
	}
	if w.Has(WaitRequested) {
		m[AnnotationRequest] = w.StoredRequest().String()
	}
	if w.Has(WaitChoice) {
		printed := w.Choice.String()
		m[markChoice] = printed
		m[markCandidates] = encode(storedChoice{Choice: *w.Choice, Printed: crc32.ChecksumIEEE([]byte(printed))})
	}
	return m
}

// StoredRequest returns the Request as the leader gets it, with the ID that its Move repeats.
func (w Wait) StoredRequest() Request {
	r := w.Request
	r.ID = holdPrefix + r.ID
	return r
}

// End returns the change that removes reasons from a volume. Only the leader ends WaitRequested, with its request.
func (reason WaitReason) End() Marks {
	m := Marks{}
	if reason&WaitUncompared != 0 {
		m[markUncompared] = nil
	}
	if reason&WaitSetAside != 0 {
		m[markSetAside] = nil
	}
	if reason&WaitChoice != 0 {
		m[markChoice], m[markCandidates] = nil, nil
	}
	return m
}

// Apply changes a volume.
func (m Marks) Apply(v *corev1.PersistentVolume) {
	for key, value := range m {
		if text, isSet := value.(string); isSet {
			metav1.SetMetaDataAnnotation(&v.ObjectMeta, key, text)
		} else {
			delete(v.Annotations, key)
		}
	}
}

// SkipComparisonCommand returns the command line with which an operator ends WaitUncompared.
func SkipComparisonCommand(volume string) string {
	return "sheepctl annotate pv " + volume + " " + markUncompared + "-"
}
