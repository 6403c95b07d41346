package restic

import (
	"bytes"
	"errors"
	"testing"
)

func TestKeyFile(t *testing.T) {
	key := NewKey()
	file := func(cost int) []byte {
		f, err := key.File("password", cost)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	if !bytes.Equal(file(CostRandom), file(CostRandom)) {
		t.Error("two servers would offer different key files for one task")
	}
	if bytes.Equal(file(CostRandom+1), file(CostRandom+1)) {
		t.Error("the key file of a passphrase has no random salt")
	}
	if got, err := OpenKeyFile(file(CostRandom), "password"); err != nil || got != key {
		t.Errorf("the key file does not give the key back: %v", err)
	}
	for name, bad := range map[string][]byte{
		"wrong password": file(CostRandom),
		"no JSON":        []byte("{"),
		"a huge cost":    bytes.Replace(file(CostRandom), []byte(`"N":16`), []byte(`"N":1073741824`), 1),
		"no data":        []byte(`{"kdf":"scrypt","N":16,"r":8,"p":1}`),
	} {
		if _, err := OpenKeyFile(bad, "other"); !errors.Is(err, ErrDecrypt) {
			t.Errorf("%s: %v, want ErrDecrypt", name, err)
		}
	}
}

// The numbers of irreducible polynomials over GF(2) follow from Gauss's formula.
func TestIrreducible(t *testing.T) {
	for degree, want := range map[int]int{2: 1, 3: 2, 4: 3, 8: 30, 12: 335} {
		got := 0
		for p := uint64(1) << degree; p < 2<<degree; p++ {
			if irreducible(p) {
				got++
			}
		}
		if got != want {
			t.Errorf("%d irreducible polynomials of degree %d, want %d", got, degree, want)
		}
	}
}
