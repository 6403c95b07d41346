//go:build soak

package lifecycle

import "testing"

// TestUpNamesAdvertise: the first server advertises an address that the second cannot reach. The
// remedy in the message must work.
//
//gate:release operations
func TestUpNamesAdvertise(t *testing.T) {
	s := newSite(t, "a", "b")
	laptop, a, b := s.laptop, s.hosts["a"], s.hosts["b"]
	const other = "10.99.0.51"
	a.addAddress(other)
	must(t, b.Drop(other, true))
	laptop.ok("echo '{servers: [a, b], host-settings: {a: {advertise: " + other + "}}}' >cluster.yaml")
	laptop.fails("sheepctl cluster up -f cluster.yaml",
		"b must reach each server at its --advertise address: a at "+other+":9876", "set advertise in /etc/shepherd/server.yaml", "restart shepherd-server")
	a.ok("sed -i 's/" + other + "/" + a.IP + "/' /etc/shepherd/server.yaml; systemctl restart shepherd-server")
	laptop.ok("sheepctl cluster up --servers a,b", "2 server(s)")
}
