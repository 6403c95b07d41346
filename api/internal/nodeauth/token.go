package nodeauth

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/token"
)

// deservedToken says whether a node may have a token that is bound to the pod, and for how
// many seconds at most: the pod runs there, and a volume of it or its CSI driver wants one for each of the
// audiences.
func (r Request) AuthorizeToken(pod *corev1.Pod, audiences []string) (longest int64, ok bool, err error) {
	ofDrivers, err := driverTokens(r.Decoder, r.View, pod)
	if err != nil {
		return 0, false, err
	}
	if pod == nil || pod.Spec.NodeName != r.Node {
		return 0, false, nil
	}
	wanted := map[string]int64{}
	want := func(audience string, seconds *int64) {
		audience = cmp.Or(audience, token.Issuer)
		wanted[audience] = max(wanted[audience], ptr.Deref(seconds, int64(time.Hour/time.Second)))
	}
	for _, t := range ofDrivers {
		want(t.Audience, t.ExpirationSeconds)
	}
	for _, v := range pod.Spec.Volumes {
		if v.Projected == nil {
			continue
		}
		for _, source := range v.Projected.Sources {
			if t := source.ServiceAccountToken; t != nil {
				want(t.Audience, t.ExpirationSeconds)
			}
		}
	}
	longest = int64(token.MaxLife / time.Second)
	for _, audience := range audiences {
		life, ok := wanted[audience]
		if !ok {
			return 0, false, nil
		}
		longest = min(longest, life)
	}
	return longest, true, nil
}
