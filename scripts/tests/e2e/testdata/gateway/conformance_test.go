// Package gateway runs Gateway API's conformance tests against the cluster of $KUBECONFIG.
// TestGatewayConformance in scripts/tests/e2e starts that cluster.
package gateway

import (
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

func TestConformance(t *testing.T) { conformance.RunConformance(t) }
