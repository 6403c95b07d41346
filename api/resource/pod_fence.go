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

// FenceAfter is how long the pod runs on without contact to the servers; 0: it is not
// fenced, and runs on for ever.
func FenceAfter(pod *corev1.Pod) time.Duration { return podspec.FenceAfter(pod) }
