package carry

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// The Engine API hides a service's login, but swarmkit's gRPC API on a manager's control socket returns it.
const (
	controlSocket = "swarm/control.sock"
	getServiceURL = "https://swarm/docker.swarmkit.v1.Control/GetService"

	// grpcHeaderSize is the size of a flag for compression and a length, which precede each message.
	grpcHeaderSize = 5
	maxServiceSize = 16 << 20
	loginTimeout   = 20 * time.Second
)

// loginFields leads through swarmkit's messages: service, spec, task, container, pull_options, registry_auth.
var loginFields = []protowire.Number{1, 3, 2, 1, 10, 64}

func (c *carrier) ReadLogin(ctx context.Context, serviceID string) (string, error) {
	n := c.fleet.DockerManager
	if n == nil {
		return "", nil
	}

	return opReadLogin.Call(ctx, n, loginRequest{ExecRoot: n.DockerExecRoot, ServiceID: serviceID})
}

func readLogin(ctx context.Context, req loginRequest) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	socket := path.Join(req.ExecRoot, controlSocket)
	message := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), req.ServiceID)
	service, err := callControl(ctx, socket, message)
	if err != nil {
		return "", fmt.Errorf("asking %s: %w", socket, err)
	}

	login, err := followFields(service, loginFields)
	return string(login), err
}

// callControl makes one call of GetService.
func callControl(ctx context.Context, socket string, message []byte) ([]byte, error) {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // only root can listen there; dockerd does the same
		ForceAttemptHTTP2: true,
	}
	defer transport.CloseIdleConnections()

	framed := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, getServiceURL, bytes.NewReader(framed))
	if err != nil {
		return nil, err
	}

	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxServiceSize))
	switch {
	case err != nil:
		return nil, err
	case resp.Trailer.Get("Grpc-Status") != "0":
		return nil, fmt.Errorf("it answers %q", cmp.Or(
			resp.Trailer.Get("Grpc-Message"), resp.Header.Get("Grpc-Message"), resp.Status))
	case len(body) < grpcHeaderSize || body[0] != 0:
		return nil, errors.New("its answer has an unknown form")
	}

	return body[grpcHeaderSize:], nil
}

// followFields returns the bytes that the fields lead to in nested protobuf messages, or nil if one is not set.
func followFields(message []byte, fields []protowire.Number) ([]byte, error) {
	for _, wanted := range fields {
		var found []byte
		for len(message) > 0 {
			number, kind, size := protowire.ConsumeField(message)
			if size < 0 {
				return nil, fmt.Errorf("reading Docker's service: %w", protowire.ParseError(size))
			}

			if number == wanted && kind == protowire.BytesType {
				_, _, tagSize := protowire.ConsumeTag(message)
				found, _ = protowire.ConsumeBytes(message[tagSize:])
			}

			message = message[size:]
		}

		message = found
	}

	return message, nil
}
