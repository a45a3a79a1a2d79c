package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

const (
	listenerServices = 20
	// Each way sends listenerRounds times requestsPerRound of each request, which stays within a token's burst.
	listenerRounds   = 8
	requestsPerRound = 50
)

// way is an open connection to a manager's API.
type way struct {
	name   string
	url    string
	token  string
	client *http.Client
}

func prepareListener(ctx context.Context, tb *testbed, _ *Report) error {
	for i := range listenerServices {
		spec := replicatedSpec(fmt.Sprint("shop_s", i), 0)
		spec.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
		if _, err := tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec}); err != nil {
			return err
		}
	}

	_, err := tb.lab.Shoal(ctx, tb.base+1, "console", "serve", "--self-signed")
	return err
}

// measureListener measures the daemons' CPU time for a request on an open connection: through the leader's socket,
// and with an operator's token through its listener. The ways alternate.
func measureListener(ctx context.Context, tb *testbed, r *Report, run int) error {
	ways, err := tb.openWays(ctx, run)
	if err != nil {
		return err
	}
	for _, w := range ways {
		defer w.client.CloseIdleConnections()
	}

	for _, request := range []struct{ name, path string }{
		{"ping", "/_ping"},
		{"service inspect", "/v1.44/services/shop_s0"},
		{fmt.Sprint("service ls of ", listenerServices), "/v1.44/services?status=true"},
	} {
		spent := make([]time.Duration, len(ways))
		for range listenerRounds {
			for i, w := range ways {
				c, err := tb.measureCost(func() error { return w.get(ctx, request.path, requestsPerRound) })
				if err != nil {
					return fmt.Errorf("%s: %w", w.name, err)
				}

				spent[i] += c.daemons
			}
		}

		r.record(request.name+" on the socket, CPU of the daemons", "ms", ms(spent[0])/listenerRounds/requestsPerRound)
		for i := 1; i < len(ways); i++ {
			r.record(request.name+" by "+ways[i].name+", CPU", "× the socket", float64(spent[i])/float64(spent[0]))
		}
	}

	return nil
}

// openWays connects to the first host: through its socket, and through its listener by both versions of HTTP.
func (tb *testbed) openWays(ctx context.Context, run int) ([]way, error) {
	host := tb.host(1)
	ca, err := tb.lab.Shoal(ctx, tb.base+1, "console", "ca")
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM([]byte(ca)) {
		return nil, errors.Join(errors.New("the listener has no CA"), err)
	}

	socket := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", host.Socket)
	}}
	ways := []way{{name: "the socket", url: "http://shoald", client: &http.Client{Transport: socket}}}

	for _, version := range []int{1, 2} {
		name := fmt.Sprintf("run%d-http%d", run, version)
		token, err := tb.lab.Shoal(ctx, tb.base+1, "token", "create", "--safe-policy=false", "--role",
			"operator:shop", name)
		if err != nil {
			return nil, err
		}

		ways = append(ways, way{
			name:  fmt.Sprint("token and HTTP/", version),
			url:   "https://" + net.JoinHostPort(host.Addr, "8443"),
			token: token,
			client: &http.Client{Transport: &http.Transport{
				TLSClientConfig:   &tls.Config{RootCAs: roots},
				ForceAttemptHTTP2: version == 2,
				DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
					return lab.Dial(ctx, lab.ClientNamespace, network, addr)
				},
			}},
		})
	}

	for _, w := range ways {
		if err := w.get(ctx, "/_ping", 1); err != nil {
			return nil, fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return ways, nil
}

// get sends a request count times, one after the other.
func (w way) get(ctx context.Context, path string, count int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.url+path, nil)
	if err != nil {
		return err
	}
	if w.token != "" {
		req.Header.Set("Authorization", "Bearer "+w.token)
	}

	for range count {
		resp, err := w.client.Do(req)
		if err != nil {
			return err
		}

		_, err = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK {
			return errors.Join(fmt.Errorf("GET %s: %s", path, resp.Status), err)
		}
	}

	return nil
}
