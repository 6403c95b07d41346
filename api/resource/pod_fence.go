package resource

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/wire"
)

// AnnotationFence is [wire.AnnotationFence].
const AnnotationFence = wire.AnnotationFence

// FeatureFence is the feature that a Node declares if its agent enforces AnnotationFence.
const FeatureFence = "FencedPods"

// FenceAfter returns how long a fenced pod keeps running after its node loses contact with the
// servers. It is 0 for a pod that is not fenced.
func FenceAfter(pod *corev1.Pod) time.Duration { return podspec.FenceAfter(pod) }
