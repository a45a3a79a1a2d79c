package git

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	service        = "git-upload-pack"
	refsPath       = "/info/refs"
	maxRedirects   = 5
	maxHeaderBytes = 64 << 10
)

// busyError is the answer of a server that limits its clients' rate.
type busyError struct {
	error
	retryAfter time.Duration
}

// openHTTPS starts a session by Git's smart protocol.
func (c *Client) openHTTPS(ctx context.Context, _ cluster.GitURL, remote shoalapi.GitRemote, refs []string) (
	*session,
	error,
) {
	repository, err := url.Parse(strings.TrimSuffix(remote.URL, "/"))
	if err != nil {
		return nil, err
	}
	if strings.ContainsAny(remote.Secret, "\r\n") {
		return nil, errors.New("the secret has several lines: for HTTPS it holds TOKEN or USER:TOKEN, and no key")
	}

	client := &http.Client{Transport: httpsTransport{c, remote, repository.Host}, CheckRedirect: checkRedirect}
	resp, err := exchange(ctx, client, repository.String()+refsPath+"?service="+service, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	body := bufio.NewReader(resp.Body)
	advertised, err := readAdvertisement(body, refs)
	if err != nil {
		return nil, err
	}
	_, _ = body.ReadByte() // a connection is used again once its body has ended

	moved := *resp.Request.URL // a repository that was renamed redirects
	moved.Path = strings.TrimSuffix(moved.Path, refsPath) + "/" + service
	moved.RawQuery = ""
	return &session{refs: advertised, send: func(request []byte) (io.Reader, error) {
		resp, err := exchange(ctx, client, moved.String(), request)
		if err != nil {
			return nil, err
		}
		return resp.Body, nil
	}}, nil
}

func checkRedirect(r *http.Request, via []*http.Request) error {
	if r.URL.Scheme != "https" || len(via) > maxRedirects {
		return errors.New("the server redirects too often, or away from HTTPS")
	}
	return nil
}

// exchange sends a GET or, with a body, a POST. Any status but 200 is an error.
func exchange(ctx context.Context, client *http.Client, address string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Header.Set("User-Agent", "git/shoal") // by which some servers tell Git from a browser
	if body != nil {
		req.Method = http.MethodPost
		req.Header.Set("Content-Type", "application/x-"+service+"-request")
		req.Header.Set("Accept", "application/x-"+service+"-result")
	}

	resp, err := client.Do(req)
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return nil, fmt.Errorf("the certificate of %s is from an unknown CA: give that with --ca", req.URL.Host)
	}
	if _, isNoTLS := errors.AsType[tls.RecordHeaderError](err); isNoTLS || errors.Is(err, http.ErrSchemeMismatch) {
		return nil, fmt.Errorf("%s does not speak HTTPS: check the port", req.URL.Host)
	}
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return nil, failure.Err
	}
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}

	resp.Body.Close()
	return nil, explainStatus(resp)
}

// explainStatus leaves out the body, which may be that of any server in the manager's network.
func explainStatus(resp *http.Response) error {
	err := fmt.Errorf("%s answers %d %s", resp.Request.URL.Host, resp.StatusCode, http.StatusText(resp.StatusCode))
	if delay, ok := timespec.RetryAfter(resp.Header.Get("Retry-After"), time.Now()); ok {
		return busyError{err, delay}
	}

	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("%w: check the URL, and that --secret holds a token that may read it "+
			"(at Bitbucket, as x-token-auth:ACCESS-TOKEN or USER:API-TOKEN)", err)
	}
	return err
}

// httpsTransport sends a remote's requests. Only its own server gets its login, whatever that redirects to.
type httpsTransport struct {
	client *Client
	remote shoalapi.GitRemote
	server string
}

// RoundTrip implements [http.RoundTripper].
func (t httpsTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.remote.Secret != "" && strings.EqualFold(r.URL.Host, t.server) {
		user, token, hasUser := strings.Cut(t.remote.Secret, ":")
		if !hasUser {
			user, token = "git", user
		}

		r = r.Clone(r.Context())
		r.SetBasicAuth(user, token)
	}

	proxy, err := t.client.proxy(r)
	if err == nil && proxy != nil {
		err = t.client.checkBehindProxy(r.Context(), r.URL.Hostname())
	}
	if err != nil {
		return nil, err
	}
	return t.client.transportFor(t.remote.CACert, proxy).RoundTrip(r)
}

// checkBehindProxy checks the addresses of a host that the proxy will dial. Where only the proxy can resolve names, it
// alone decides.
func (c *Client) checkBehindProxy(ctx context.Context, host string) error {
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for _, addr := range addrs {
		if err := c.checkAddress(addr); err != nil {
			return err
		}
	}
	return nil
}

// transportFor shares connections between the repositories of a server.
func (c *Client) transportFor(caCert string, proxy *url.URL) *http.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()

	key := fmt.Sprint(caCert, proxy != nil)
	if t := c.transports[key]; t != nil {
		return t
	}

	t := &http.Transport{
		DialContext:            c.dial,
		TLSClientConfig:        &tls.Config{},
		MaxIdleConnsPerHost:    looksPerServer,
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
	if proxy != nil {
		t.Proxy, t.DialContext = http.ProxyURL(proxy), nil // the host's admin may have it on the loopback
	}
	if caCert != "" {
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		t.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(caCert))
	}

	if c.transports == nil {
		c.transports = map[string]*http.Transport{}
	}
	c.transports[key] = t
	return t
}
