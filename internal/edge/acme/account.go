package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mholt/acmez/v3/acme"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// register returns the swarm's account.
func (is *issuer) register(ctx context.Context) (account acme.Account, err error) {
	is.accountMu.Lock()
	defer is.accountMu.Unlock()

	if is.account != nil {
		return *is.account, nil
	}

	key, err := is.accountKey(ctx)
	if err != nil {
		return account, err
	}

	contact := "mailto:" + is.settings.Spec.Email
	account = acme.Account{Contact: []string{contact}, TermsOfServiceAgreed: true, PrivateKey: key}
	account, err = is.openAccount(ctx, account)
	if err == nil && len(account.Contact) > 0 && !slices.Contains(account.Contact, contact) {
		account.Contact = []string{contact}
		_, err = is.client.UpdateAccount(ctx, account) // its result lacks the account's URL
	}
	if err == nil {
		is.account = &account
	}

	return account, err
}

// openAccount creates an account, unless the authority finds one by its key. It sends a binding only for a new one,
// since some authorities accept a binding only once.
func (is *issuer) openAccount(ctx context.Context, account acme.Account) (acme.Account, error) {
	spec := is.settings.Spec
	if spec.EABKeyID == "" {
		return is.client.NewAccount(ctx, account)
	}

	found, err := is.client.GetAccount(ctx, account)
	if problem, ok := errors.AsType[acme.Problem](err); !ok || problem.Type != acme.ProblemTypeAccountDoesNotExist {
		return found, err
	}

	macKey, err := ReadMACKey(is.Store.Snapshot(), spec.EABSecret)
	if err != nil {
		return account, err
	}

	binding := acme.EAB{KeyID: spec.EABKeyID, MACKey: base64.RawURLEncoding.EncodeToString(macKey)}
	if err := account.SetExternalAccountBinding(ctx, is.client, binding); err != nil {
		return account, err
	}

	account, err = is.client.NewAccount(ctx, account)
	if problem, ok := errors.AsType[acme.Problem](err); ok && isRejection(problem.Status) {
		return account, bindingError{problem}
	}
	return account, err
}

// bindingError is the authority's refusal of a new account with an external binding.
type bindingError struct{ acme.Problem }

// ReadMACKey returns the key of an external account. Authorities hand it out in base64url, with or without padding,
// or in plain base64. The error is for the user.
func ReadMACKey(snap *store.Snapshot, secret string) ([]byte, error) {
	text := strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimRight(snap.SecretText(secret), "="))
	key, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(key) == 0 {
		return nil, fmt.Errorf("secret %s must hold only the external account's HMAC key, "+
			"in base64 as the authority gave it", secret)
	}
	return key, nil
}

func (is *issuer) forgetAccount() {
	is.accountMu.Lock()
	defer is.accountMu.Unlock()

	is.account = nil
}

// accountKey returns the account's key. An account cannot change its binding, so each external account gets a key of
// its own. That is derived from the stored one, so that going back to a binding finds its account again.
func (is *issuer) accountKey(ctx context.Context) (*ecdsa.PrivateKey, error) {
	stored, err := is.storedKey(ctx)
	if err != nil {
		return nil, err
	}
	if is.settings.Spec.EABKeyID == "" {
		return x509.ParseECPrivateKey(stored)
	}

	derived, err := hkdf.Key(sha256.New, stored, nil, "external account "+is.settings.Spec.EABKeyID, sha256.Size)
	if err != nil {
		return nil, err
	}
	return ecdsa.ParseRawPrivateKey(elliptic.P256(), derived)
}

// storedKey returns [cluster.Edge.AccountKey], and stores a new one if there is none.
func (is *issuer) storedKey(ctx context.Context) ([]byte, error) {
	fresh, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	var record cluster.Edge
	_, err = is.update(ctx, func(tx *store.Tx) (err error) {
		if tx.Edge() == nil {
			return errors.New("the edge was disabled")
		}

		record = *tx.Edge()
		if len(record.AccountKey) == 0 {
			record.AccountKey, err = x509.MarshalECPrivateKey(fresh)
			tx.Write(store.PutState(record.Clone()))
		}
		return err
	})

	return record.AccountKey, err
}
