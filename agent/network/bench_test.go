package network

import (
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

var pods = netip.MustParsePrefix("10.42.1.0/24")

// manyServices returns count Services with the given number of endpoints each.
func manyServices(count, endpoints int) *known {
	k := newKnown()
	for i := range count {
		name := service.Name{Namespace: "default", Name: fmt.Sprint("s", i)}
		port := []service.Port{{Protocol: unix.IPPROTO_TCP, Port: 80}}
		k.SetService(name, &service.Service{Name: name, ClusterIP: netip.AddrFrom4([4]byte{10, 43, byte(i >> 8), byte(i)}), Ports: port})
		k.SetSlice(name, sliceOf(name, i, endpoints))
	}
	return k
}

func sliceOf(name service.Name, i, endpoints int) *service.Slice {
	s := &service.Slice{Name: name, Service: name.Name, Ports: []service.Port{{Protocol: unix.IPPROTO_TCP, Port: 8080}}}
	for e := range endpoints {
		s.Endpoints = append(s.Endpoints, service.Endpoint{IP: netip.AddrFrom4([4]byte{10, byte(100 + e), byte(i >> 8), byte(i)}), Ready: true})
	}
	return s
}

// fill has the kernel lead to them.
func (k *known) fill(t testing.TB, w *nft.Writer) {
	t.Helper()
	r := planRules(pods, nil, nil, true)
	r.plan = service.Make(k.State, &service.Node{Name: "a"})
	if _, err := w.Sync(r.table()); err != nil {
		t.Fatal(err)
	}
}

// heap is the memory in use, in bytes.
func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// processor is the time that this process has taken, the kernel's for it included.
func processor(b *testing.B) time.Duration {
	b.Helper()
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// chained is the same Services as others make them: a chain and a map of its own
// for each, and a chain for each endpoint.
func chained(count int) *nft.Table {
	t := &nft.Table{Sets: []nft.Set{{Name: "services", Key: []nft.Type{nft.Address, nft.Protocol, nft.Port}, Verdicts: true}}}
	for i := range count {
		var key [16]byte
		copy(key[:], []byte{10, 43, byte(i >> 8), byte(i), unix.IPPROTO_TCP, 0, 0, 0, 0, 80})
		name := fmt.Sprint("s", i)
		t.Sets[0].Elements = append(t.Sets[0].Elements, nft.Element{Key: key, Data: nft.Chained(name)})
		own := nft.Set{Name: fmt.Sprint("m", i), Key: []nft.Type{nft.Number}, Verdicts: true}
		for e := range 3 {
			target := fmt.Sprintf("e%d-%d", i, e)
			own.Elements = append(own.Elements, nft.Element{Key: [16]byte(append(nft.Native(uint32(e)), make([]byte, 12)...)), Data: nft.Chained(target)})
			t.Chains = append(t.Chains, nft.Chain{Name: target, Rules: []nft.Rule{{
				&expr.Immediate{Register: 8, Data: []byte{10, byte(100 + e), byte(i >> 8), byte(i)}},
				&expr.Immediate{Register: 9, Data: []byte{31, 144}},
				&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 8, RegProtoMin: 9},
			}}})
		}
		t.Sets = append(t.Sets, own)
		t.Chains = append(t.Chains, nft.Chain{Name: name, Rules: []nft.Rule{{
			&expr.Numgen{Register: 8, Modulus: 3, Type: unix.NFT_NG_RANDOM},
			&expr.Lookup{SourceRegister: 8, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT, SetName: own.Name},
		}}})
	}
	t.Chains = append(t.Chains, nft.Chain{Name: "prerouting", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeRouting},
		Rules: []nft.Rule{service.Rules{}.Lead("services")}})
	t.Sets[0].Elements = nft.Sort(t.Sets[0].Elements)
	return t
}

// BenchmarkServicesFromNothing fills the table, in turn with a chain for each
// Service and endpoint. SERVICES is how many there are.
func BenchmarkServicesFromNothing(b *testing.B) {
	count := 10000
	if _, err := fmt.Sscan(os.Getenv("SERVICES"), &count); err != nil && os.Getenv("SERVICES") != "" {
		b.Fatal(err)
	}
	_, ns := newNode(b, "a")
	before := heap()
	k := manyServices(count, 3)
	var held uint64
	var elements, chains time.Duration
	for b.Loop() {
		w := nft.NewWriter("elements", int(ns))
		began := processor(b)
		k.fill(b, w)
		elements += processor(b) - began
		held = heap() - before
		if err := w.Remove(); err != nil {
			b.Fatal(err)
		}
		other := chained(count)
		w = nft.NewWriter("chains", int(ns))
		began = processor(b)
		if _, err := w.Sync(other); err != nil {
			b.Fatal(err)
		}
		chains += processor(b) - began
		if err := w.Remove(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(held)/1e6, "MB-held")
	b.ReportMetric(elements.Seconds()*1000/float64(b.N), "ms-processor")
	b.ReportMetric(chains.Seconds()*1000/float64(b.N), "ms-processor-chains")
	b.ReportMetric(chains.Seconds()/elements.Seconds(), "times-less")
}

// BenchmarkManyEndpoints fills the table for 5,000 Services with 50 endpoints each.
func BenchmarkManyEndpoints(b *testing.B) {
	_, ns := newNode(b, "a")
	k := manyServices(5000, 50)
	var took time.Duration
	for b.Loop() {
		w := nft.NewWriter("many", int(ns))
		began := processor(b)
		k.fill(b, w)
		took += processor(b) - began
		if err := w.Remove(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(took.Seconds()*1000/float64(b.N), "ms-processor")
}

// BenchmarkOneEndpoint takes one away and gives it back, among 1,000 Services:
// from the change until the kernel has it.
func BenchmarkOneEndpoint(b *testing.B) {
	_, ns := newNode(b, "a")
	k := manyServices(1000, 3)
	w := nft.NewWriter("elements", int(ns))
	var took []time.Duration
	name := service.Name{Namespace: "default", Name: "s500"}
	for i := 0; b.Loop(); i++ {
		k.SetSlice(name, sliceOf(name, 500, 2+i%2))
		began := time.Now()
		k.fill(b, w)
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "us-p50")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "us-p99")
	if err := w.Remove(); err != nil {
		b.Fatal(err)
	}
}
