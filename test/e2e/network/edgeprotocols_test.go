package network_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// checkProtocols tries what the load does not use, from the lab's client to the site's tasks.
func checkProtocols(el e2e.EdgeLab, hosts []int) {
	for _, n := range hosts {
		for _, addr := range []string{el.Host(n).Addr, el.Host(n).Addr6} {
			el.WaitFor(time.Minute, "HTTP/3, events and gRPC at "+addr, func(ctx context.Context) error {
				h3 := quicTransportTo(el, addr)
				defer h3.Close()

				return errors.Join(
					readUntil(ctx, h3, "/events", "data: hello"),
					readUntil(ctx, el.TransportTo(addr), "/events", "data: hello"),
					callGRPC(el, ctx, addr))
			})
		}
	}
}

// readUntil reads a path of the site up to a line. The response need not end.
func readUntil(ctx context.Context, transport http.RoundTripper, path, line string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+e2e.EdgeSite+path, nil)
	if err != nil {
		return err
	}

	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if lines.Text() == line {
			return nil
		}
	}

	return fmt.Errorf("%s %s without %q", resp.Proto, resp.Status, line)
}

func quicTransportTo(el e2e.EdgeLab, addr string) *http3.Transport {
	dial := func(ctx context.Context, _ string, secure *tls.Config, config *quic.Config) (*quic.Conn, error) {
		var socket net.PacketConn
		err := lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
			socket, err = net.ListenPacket("udp", ":0")
			return err
		})
		if err != nil {
			return nil, err
		}

		context.AfterFunc(el.T.Context(), func() { socket.Close() })
		return quic.Dial(ctx, socket, &net.UDPAddr{IP: net.ParseIP(addr), Port: 443}, secure, config)
	}
	return &http3.Transport{TLSClientConfig: &tls.Config{RootCAs: el.Roots}, Dial: dial}
}

func callGRPC(el e2e.EdgeLab, ctx context.Context, addr string) error {
	transport := el.TransportTo(addr)
	conn, err := grpc.NewClient("passthrough:///"+e2e.EdgeSite,
		grpc.WithTransportCredentials(credentials.NewTLS(transport.TLSClientConfig)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return transport.DialContext(ctx, "tcp", "")
		}))
	if err != nil {
		return err
	}
	defer conn.Close()

	_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	return err
}

// fetchAsBalancer names another client with version 2 of the PROXY protocol, and checks that the task learns it.
func fetchAsBalancer(el e2e.EdgeLab, ctx context.Context) error {
	transport := el.TransportTo(el.Host(1).Addr)
	transport.DisableKeepAlives = true

	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err == nil {
			client := net.TCPAddrFromAddrPort(netip.MustParseAddrPort("192.0.2.7:1"))
			_, err = proxyproto.HeaderProxyFromAddrs(2, client, conn.RemoteAddr()).WriteTo(conn)
		}
		return conn, err
	}

	return readUntil(ctx, transport, "/", "x-real-ip: 192.0.2.7")
}

// adviseRenewal makes the authority ask for the site's certificate to be renewed now.
func adviseRenewal(el e2e.EdgeLab, ctx context.Context) error {
	transport := el.TransportTo(el.Host(1).Addr)
	transport.DisableKeepAlives = true
	resp, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Head("https://" + e2e.EdgeSite)
	if err != nil {
		return err
	}

	leaf := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: resp.TLS.PeerCertificates[0].Raw})
	advice, err := json.Marshal(map[string]string{
		"Certificate": string(leaf),
		"ARIResponse": `{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}`,
	})
	if err != nil {
		return err
	}

	return el.Command(ctx, 0, "curl", "-fsk", "-d", string(advice), "https://"+lab.Authority+"/set-renewal-info/").Run()
}
