package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// requestTimeout bounds one request to the authority, and orderTimeout a whole order.
	requestTimeout = 30 * time.Second
	orderTimeout   = 5 * time.Minute
)

// issuer obtains certificates under one version of the edge's settings.
type issuer struct {
	Config
	settings *cluster.Edge
	client   *acme.Client
	slots    *semaphore.Weighted

	accountMu sync.Mutex
	account   *acme.Account // nil until the first order, and after a failed one
}

func newIssuer(cfg Config, settings *cluster.Edge) *issuer {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, IdleConnTimeout: requestTimeout}
	if settings.Spec.CACert != "" {
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(settings.Spec.CACert))
	}

	httpClient := &http.Client{Transport: politeTransport{transport}, Timeout: requestTimeout}
	return &issuer{
		Config:   cfg,
		settings: settings,
		client:   &acme.Client{Directory: settings.Spec.CA, HTTPClient: httpClient, UserAgent: "Shoal"},
		slots:    semaphore.NewWeighted(maxConcurrentOrders),
	}
}

// order obtains the successor of old.
func (is *issuer) order(ctx context.Context, old *cluster.Certificate, with solverSet) (*cluster.Certificate, error) {
	if err := is.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer is.slots.Release(1)

	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	ctx, refused := withRefusals(ctx)
	chains, err := is.requestChains(ctx, old, key, with, refused)
	if delay := refused.retryAfter(); err != nil && delay >= 0 {
		return nil, postponedError{err, delay}
	}
	if err != nil {
		is.forgetAccount() // the authority may have lost it
		return nil, err
	}
	if len(chains) == 0 {
		return nil, errors.New("the authority sent no certificate")
	}

	return is.newRecord(old.ID, chains[0].ChainPEM, key)
}

// requestChains runs the protocol. If the authority rejects an order that names its predecessor, it orders without.
func (is *issuer) requestChains(
	ctx context.Context,
	old *cluster.Certificate,
	key *ecdsa.PrivateKey,
	with solverSet,
	refused *refusals,
) ([]acme.Certificate, error) {
	params, err := is.orderParameters(ctx, old, key)
	if err != nil {
		return nil, err
	}

	directory, err := is.client.GetDirectory(ctx)
	if err != nil {
		return nil, err
	}

	client := acmez.Client{Client: is.client, ChallengeSolvers: with}
	chains, err := client.ObtainCertificate(ctx, params)
	if err == nil || params.Replaces == nil || !refused.wasRejected(directory.NewOrder) {
		return chains, err
	}

	params.Replaces = nil
	return client.ObtainCertificate(ctx, params)
}

func (is *issuer) orderParameters(
	ctx context.Context,
	old *cluster.Certificate,
	key *ecdsa.PrivateKey,
) (params acmez.OrderParameters, err error) {
	account, err := is.register(ctx)
	if err != nil {
		return params, err
	}

	csr, err := acmez.NewCSR(key, []string{old.ID})
	if err != nil {
		return params, err
	}

	// Naming the predecessor exempts a renewal from rate limits.
	params, err = acmez.OrderParametersFromCSR(account, csr)
	if old.CA == is.settings.Spec.CA {
		params.Replaces = replaceable(old.Pair)
	}

	return params, err
}

// replaceable returns the certificate of a pair, or nil if an order cannot name it.
func replaceable(pair httproute.KeyPair) *x509.Certificate {
	leaf, err := leafOf(pair)
	if err != nil {
		return nil
	}
	if _, err := acme.ARIUniqueIdentifier(leaf); err != nil {
		return nil
	}
	return leaf
}

// newRecord checks an issued certificate, and schedules its renewal for when a third of its life is left.
func (is *issuer) newRecord(host string, chain []byte, key *ecdsa.PrivateKey) (*cluster.Certificate, error) {
	pair, err := encodePair(chain, key)
	if err != nil {
		return nil, err
	}

	leaf, err := leafOf(pair)
	if err != nil {
		return nil, err
	}
	if err := leaf.VerifyHostname(host); err != nil {
		return nil, err
	}

	// Accepting a certificate that is already due would order the next at once.
	renewAt := leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 3)
	if renewAt.Before(is.Store.WallClock()) {
		return nil, fmt.Errorf("the new certificate expires at %s: check the leader's clock", leaf.NotAfter)
	}

	return &cluster.Certificate{
		ID:       host,
		Pair:     pair,
		CA:       is.settings.Spec.CA,
		NotAfter: leaf.NotAfter,
		RenewAt:  renewAt,
	}, nil
}

func (is *issuer) fetchAdvice(ctx context.Context, cert *cluster.Certificate) (info acme.RenewalInfo, err error) {
	leaf, err := leafOf(cert.Pair)
	if err != nil {
		return info, err
	}

	if err := is.slots.Acquire(ctx, 1); err != nil {
		return info, err
	}
	defer is.slots.Release(1)

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	return is.client.GetRenewalInfo(ctx, leaf)
}

func encodePair(chain []byte, key any) (httproute.KeyPair, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	return httproute.KeyPair{Chain: string(chain), Key: string(keyPEM)}, err
}

func leafOf(pair httproute.KeyPair) (*x509.Certificate, error) {
	cert, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
	return cert.Leaf, err
}

// explainOrderError words a failed order for the user.
func explainOrderError(err error) string {
	if refusal, ok := errors.AsType[bindingError](err); ok {
		return fmt.Sprintf("the authority refused the external account: %.500s; check --eab-kid and --eab-secret",
			refusal.Detail)
	}
	if errors.Is(err, errUnavailable) {
		return errUnavailable.Error()
	}
	if problem, ok := errors.AsType[acme.Problem](err); ok {
		if problem.Type == acme.ProblemTypeExternalAccountRequired {
			return "the authority needs an external account: run 'shoal edge enable --eab-kid ID --eab-secret SECRET'"
		}
		return fmt.Sprintf("the authority refused: %.500s", problem.Detail)
	}
	if zoneErr, ok := errors.AsType[zoneError](err); ok {
		return strings.ToValidUTF8(fmt.Sprintf("the DNS-01 challenge failed: %.500s", zoneErr), "?")
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "the leader does not trust the authority's server: install ca-certificates, or pass --ca-cert"
	}
	return strings.ToValidUTF8(fmt.Sprintf("the order failed: %.500s", err), "?")
}
