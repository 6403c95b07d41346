package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"errors"
	"fmt"
	"math/big"
)

// SigningKey is the key that signs the tokens of service accounts in one period of time,
// ECDSA P-256. It is derived from the CA's key.
func (ca *CA) SigningKey(period int64) (*ecdsa.PrivateKey, error) {
	issuer := ca.issuer()
	if issuer.key == nil {
		return nil, errors.New("sign tokens: the CA's key is not on this machine")
	}
	return issuer.deriveKey(fmt.Sprintf("shepherd-token/1 %d", period))
}

// deriveKey derives a P-256 key for one purpose from the CA's key.
func (a *authority) deriveKey(purpose string) (*ecdsa.PrivateKey, error) {
	curve := elliptic.P256()
	// 16 bytes more than the curve's order has: what is left of the division is as good
	// as drawn evenly from 1 to the order.
	secret := new(big.Int).SetBytes(a.derive(purpose, 48))
	scalar := secret.Mod(secret, new(big.Int).Sub(curve.Params().N, big.NewInt(1)))
	scalar.Add(scalar, big.NewInt(1))
	return ecdsa.ParseRawPrivateKey(curve, scalar.FillBytes(make([]byte, 32)))
}
