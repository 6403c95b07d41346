package restic

import (
	"crypto/aes"
	"encoding/binary"
	"fmt"
	"math/bits"
)

// degree is that of the polynomial with which restic splits files into blobs.
const degree = 53

// Config returns the file "config" of a new repository.
func (k Key) Config() []byte {
	random := NewKey()
	plain := fmt.Appendf(nil, `{"version":2,"id":"%x","chunker_polynomial":"%x"}`, random[:32], newPolynomial())
	return k.seal(random[32:32+aes.BlockSize], plain)
}

// newPolynomial returns a random irreducible polynomial over GF(2), with a coefficient in each bit.
func newPolynomial() uint64 {
	for {
		random := NewKey()
		p := binary.BigEndian.Uint64(random[:])&(1<<degree-1) | 1<<degree | 1
		if irreducible(p) {
			return p
		}
	}
}

// irreducible is Ben-Or's test: p shares no factor with x^(2^i) - x, for i up to half its degree.
func irreducible(p uint64) bool {
	const x = 2
	power := uint64(x)
	for range (bits.Len64(p) - 1) / 2 {
		power = square(power, p)
		a, b := p, power^x
		for b != 0 {
			a, b = b, remainder(a, b)
		}
		if a != 1 {
			return false
		}
	}
	return true
}

// square returns a² modulo p.
func square(a, p uint64) (product uint64) {
	for b := a; b != 0; b >>= 1 {
		if b&1 == 1 {
			product ^= a
		}
		a = remainder(a<<1, p)
	}
	return product
}

func remainder(a, p uint64) uint64 {
	for bits.Len64(a) >= bits.Len64(p) {
		a ^= p << (bits.Len64(a) - bits.Len64(p))
	}
	return a
}
