package responder

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"
)

// countersFile holds the Counters, in the machine's byte order. Another layout needs another name,
// because two versions of the process overlap in an upgrade.
const countersFile = "counters.1"

// Counters are the statistics of the process. They are in a file that it maps, so the agent reads
// them without its help, and they outlast a restart of either. The process needs no port and no HTTP for them.
type Counters struct {
	// Requests are indexed by protocol (UDP, TCP), the client's family (IPv4, IPv6), and the
	// position in CountedTypes. The last position is for all other types.
	Requests       [2][2][len(CountedTypes) + 1]atomic.Uint64
	SecureRequests atomic.Uint64     // with the DO bit
	Responses      [16]atomic.Uint64 // by response code

	Duration                  Histogram    // in nanoseconds
	RequestSize, ResponseSize [2]Histogram // by protocol

	// CacheEntries and CacheHits are indexed by the kind of response: with records, or a denial.
	CacheEntries, CacheHits [2]atomic.Uint64
	CacheMisses             atomic.Uint64
}

// Histogram counts values by bucket. The buckets are not cumulative, and the one after the last
// bound has the rest.
type Histogram struct {
	Buckets [len(DurationBounds) + 1]atomic.Uint64
	Sum     atomic.Uint64
}

// The query types and the bounds of buckets are those of CoreDNS.
var (
	CountedTypes = [...]struct {
		Type dnsmessage.Type
		Name string
	}{
		{1, "A"}, {28, "AAAA"}, {33, "SRV"}, {12, "PTR"}, {65, "HTTPS"}, {5, "CNAME"}, {48, "DNSKEY"}, {43, "DS"}, {15, "MX"},
		{50, "NSEC3"}, {47, "NSEC"}, {2, "NS"}, {46, "RRSIG"}, {6, "SOA"}, {16, "TXT"}, {251, "IXFR"}, {252, "AXFR"}, {255, "ANY"},
	}
	DurationBounds = [...]uint64{250e3, 500e3, 1e6, 2e6, 4e6, 8e6, 16e6, 32e6, 64e6, 128e6, 256e6, 512e6, 1024e6, 2048e6, 4096e6, 8192e6}
	SizeBounds     = [...]uint64{0, 100, 200, 300, 400, 511, 1023, 2047, 4095, 8291, 16e3, 32e3, 48e3, 64e3}
)

func (h *Histogram) observe(bounds []uint64, value uint64) {
	bucket, _ := slices.BinarySearch(bounds, value)
	h.Buckets[bucket].Add(1)
	h.Sum.Add(value)
}

func indexIf(second bool) int {
	if second {
		return 1
	}
	return 0
}

func (c *Counters) countRequest(q *query, size int, client netip.Addr, tcp bool) {
	kind := 0
	for kind < len(CountedTypes) && CountedTypes[kind].Type != q.Type {
		kind++
	}
	c.Requests[indexIf(tcp)][indexIf(client.Is6())][kind].Add(1)
	c.RequestSize[indexIf(tcp)].observe(SizeBounds[:], uint64(size))
	if q.dnssecOK {
		c.SecureRequests.Add(1)
	}
}

// countResponse returns reply, which may be nil.
func (c *Counters) countResponse(reply []byte, tcp bool, received time.Time) []byte {
	if len(reply) >= headerSize {
		c.Responses[reply[3]&0xf].Add(1)
		c.ResponseSize[indexIf(tcp)].observe(SizeBounds[:], uint64(len(reply)))
		c.Duration.observe(DurationBounds[:], uint64(time.Since(received)))
	}
	return reply
}

// cacheKind is the index of a response in Counters.CacheEntries and Counters.CacheHits.
func (resp *response) cacheKind() int {
	return indexIf(resp.code != dnsmessage.RCodeSuccess || len(resp.records) == 0 || resp.records[0].section != 1)
}

// mapCounters maps the file in dir, and creates it if needed. Only root may write or shorten it.
func mapCounters(dir string) (*Counters, error) {
	f, err := os.OpenFile(filepath.Join(dir, countersFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	const size = unsafe.Sizeof(Counters{})
	// A page without space in the file system would kill the process at its first use.
	if err := unix.Fallocate(int(f.Fd()), 0, 0, int64(size)); err != nil {
		return nil, fmt.Errorf("allocate %s: %w", f.Name(), err)
	}
	memory, err := unix.Mmap(int(f.Fd()), 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", f.Name(), err)
	}
	c := (*Counters)(unsafe.Pointer(&memory[0]))
	c.CacheEntries[0].Store(0) // the cache of a new process is empty
	c.CacheEntries[1].Store(0)
	return c, nil
}

// ReadCounters returns a copy of the counters of the process that runs in dir.
func ReadCounters(dir string) (*Counters, error) {
	f, err := os.Open(filepath.Join(dir, countersFile))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	c := &Counters{}
	const size = unsafe.Sizeof(*c)
	if err := binary.Read(f, binary.NativeEndian, (*[size / 8]uint64)(unsafe.Pointer(c))[:]); err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	return c, nil
}
