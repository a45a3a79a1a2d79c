// Package authority runs Pebble, Let's Encrypt's ACME server for tests, together with the DNS server that it asks. It
// listens on one given address, and connects only to the addresses that its caller supplies.
package authority

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// Options describes an authority.
type Options struct {
	Addr netip.Addr
	// Port and DNSPort are the ports to listen on; 0 picks a free one.
	Port    uint16
	DNSPort uint16
	// HTTPPort and HTTPSPort are where challenges are validated.
	HTTPPort  int
	HTTPSPort int
	// Resolve returns the IPv4 address of a name, or "" if there is none.
	Resolve func(name string) string
	// Queries for names in Zone, if it is set, are forwarded to ZoneServer instead.
	Zone       string
	ZoneServer netip.AddrPort
	// ExternalKeys holds HMAC keys in base64url, by their IDs. If there are any, each new account needs one.
	ExternalKeys map[string]string
	// Intercept, if set, sees each request to the API first, and reports whether it has responded.
	Intercept func(http.ResponseWriter, *http.Request) bool
}

// Authority is a running ACME server. It rejects some valid nonces, as real ones do.
type Authority struct {
	Directory string
	DNSServer netip.AddrPort
	// Roots holds, in PEM, the certificate of the server and the root of those it issues. It is served at /roots.pem.
	Roots []byte
	// Records holds the authority's orders and certificates.
	Records *db.MemoryStore
}

const lifetime = 90 * 24 * time.Hour

// Start starts an authority that serves until ctx is done. It sets Pebble's environment variables.
func Start(ctx context.Context, o Options) (*Authority, error) {
	os.Setenv("PEBBLE_VA_NOSLEEP", "1")
	os.Setenv("PEBBLE_WFE_NONCEREJECT", "15")
	os.Setenv("PEBBLE_AUTHZREUSE", "0")

	// Pebble resolves over TCP, and others over UDP.
	api, apiErr := net.Listen("tcp", netip.AddrPortFrom(o.Addr, o.Port).String())
	tcp, tcpErr := net.Listen("tcp", netip.AddrPortFrom(o.Addr, o.DNSPort).String())
	udp, udpErr := net.ListenPacket("udp", netip.AddrPortFrom(o.Addr, o.DNSPort).String())
	cert, certErr := selfSigned(o.Addr)
	if err := cmp.Or(apiErr, tcpErr, udpErr, certErr); err != nil {
		return nil, fmt.Errorf("starting the ACME server: %w", err)
	}

	quiet := log.New(io.Discard, "", 0)
	records := db.NewMemoryStore()
	profiles := map[string]ca.Profile{"default": {ValidityPeriod: uint64(lifetime.Seconds())}}
	issuer := ca.New(quiet, records, "", "ecdsa", 0, 1, profiles)
	validator := va.New(quiet, o.HTTPPort, o.HTTPSPort, true, tcp.Addr().String(), records)
	needsBinding := len(o.ExternalKeys) > 0
	frontEnd := wfe.New(quiet, records, validator, issuer, []string{"authority.test"}, true, needsBinding, 0, 0)
	for id, key := range o.ExternalKeys {
		if err := records.AddExternalAccountKeyByID(id, key); err != nil {
			return nil, err
		}
	}

	serverPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})
	a := &Authority{
		Directory: "https://" + api.Addr().String() + wfe.DirectoryPath,
		DNSServer: netip.MustParseAddrPort(udp.LocalAddr().String()),
		Roots:     append(serverPEM, issuer.GetRootCert(0).PEM()...),
		Records:   records,
	}

	mux := http.NewServeMux()
	handler := frontEnd.Handler()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if o.Intercept == nil || !o.Intercept(w, r) {
			handler.ServeHTTP(w, r)
		}
	})
	mux.Handle("/set-renewal-info/", frontEnd.ManagementHandler())
	mux.HandleFunc("/roots.pem", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(a.Roots) })
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute, ErrorLog: quiet}

	go server.Serve(tls.NewListener(api, &tls.Config{Certificates: []tls.Certificate{cert}}))
	go dns.ActivateAndServe(tcp, nil, resolver(o))
	go dns.ActivateAndServe(nil, udp, resolver(o))
	context.AfterFunc(ctx, func() {
		server.Close()
		tcp.Close()
		udp.Close()
	})

	return a, nil
}

type resolver Options

func (r resolver) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	question := query.Question[0] // the server admits only queries with one
	reply := new(dns.Msg).SetReply(query)
	reply.Authoritative = true

	if r.Zone != "" && dns.IsSubDomain(r.Zone+".", question.Name) {
		reply.Rcode = dns.RcodeServerFailure
		client := dns.Client{Net: "tcp", Timeout: time.Minute}
		if forwarded, _, err := client.Exchange(query, r.ZoneServer.String()); err == nil {
			reply = forwarded
		}
	} else if addr := r.Resolve(strings.TrimSuffix(question.Name, ".")); addr == "" {
		reply.Rcode = dns.RcodeNameError
	} else if question.Qtype == dns.TypeA {
		header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
		reply.Answer = []dns.RR{&dns.A{Hdr: header, A: net.ParseIP(addr)}}
	}

	_ = w.WriteMsg(reply)
}

func selfSigned(addr netip.Addr) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}

	template := &x509.Certificate{IPAddresses: []net.IP{addr.AsSlice()}, NotAfter: time.Now().Add(lifetime)}
	template.Subject.CommonName = "ACME server for tests"
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
