package git

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxComplaint limits what is read of a server's standard error, in bytes.
const maxComplaint = 500

// openSSH runs git-upload-pack on the server.
func (c *Client) openSSH(ctx context.Context, u cluster.GitURL, remote shoalapi.GitRemote, refs []string) (
	*session,
	error,
) {
	client, hostKey, err := c.logIn(ctx, u, remote)
	if err != nil {
		return nil, err
	}

	command, err := client.NewSession()
	if err != nil {
		return nil, err
	}

	// These fail only for a command that has started.
	stdin, _ := command.StdinPipe()
	stdout, _ := command.StdoutPipe()
	stderr, _ := command.StderrPipe()
	if err := command.Start(service + " '" + strings.ReplaceAll(pathOf(u), "'", `'\''`) + "'"); err != nil {
		return nil, err
	}

	output := bufio.NewReader(stdout)
	advertised, err := readAdvertisement(output, refs)
	if err != nil {
		_ = stdin.Close() // ends a command that waits
		if complaint, _ := io.ReadAll(io.LimitReader(stderr, maxComplaint)); len(complaint) > 0 {
			return nil, fmt.Errorf("%s says: %s", u.Host, cluster.AlertText(string(complaint)))
		}
		return nil, err
	}

	return &session{refs: advertised, hostKey: hostKey, send: func(request []byte) (io.Reader, error) {
		_, err := stdin.Write(request)
		return output, err
	}}, nil
}

// pathOf returns the path as Git sends it: ssh://HOST/~anna/shop is in a home folder.
func pathOf(u cluster.GitURL) string {
	if strings.HasPrefix(u.Path, "/~") {
		return u.Path[1:]
	}
	return u.Path
}

// logIn connects until ctx ends, and returns the fingerprint of the server's key. A server has keys of several types
// and shows one for each connection, so it takes some to tell that none is the pinned one.
func (c *Client) logIn(ctx context.Context, u cluster.GitURL, remote shoalapi.GitRemote) (*ssh.Client, string, error) {
	signer, err := parseKey(remote.Secret)
	if err != nil {
		return nil, "", err
	}

	algorithms := []string{
		ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521,
		ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256,
	}
	var mismatch error
	for len(algorithms) > 0 {
		config := &ssh.ClientConfig{User: u.User, Auth: []ssh.AuthMethod{ssh.PublicKeys(signer)}}
		config.HostKeyAlgorithms = algorithms
		client, key, err := c.shakeHands(ctx, u.Server(), config, remote)
		if key == nil {
			if _, noKeyLeft := errors.AsType[*ssh.AlgorithmNegotiationError](err); noKeyLeft {
				err = cmp.Or(mismatch, err)
			}
			return nil, "", err
		}

		found := ssh.FingerprintSHA256(key)
		if err == nil {
			return client, found, nil
		}
		if _, isLost := errors.AsType[net.Error](err); isLost || errors.Is(err, io.EOF) {
			return nil, "", err
		}
		if !errors.Is(err, errOtherHostKey) {
			return nil, "", fmt.Errorf("%s has not let %s in: give the key %s the right to read the repository",
				u.Host, u.User, ssh.FingerprintSHA256(signer.PublicKey()))
		}

		mismatch = cmp.Or(mismatch, error(hostKeyError{host: u.Host, offered: found, pinned: remote.HostKey}))
		if remote.HostKey == "" {
			break
		}

		algorithms = slices.DeleteFunc(algorithms, func(name string) bool {
			return name == key.Type() || key.Type() == ssh.KeyAlgoRSA && strings.HasPrefix(name, "rsa-")
		})
	}
	return nil, "", mismatch
}

// parseKey returns the private key in a secret. Its errors quote nothing of that.
func parseKey(secret string) (ssh.Signer, error) {
	signer, err := ssh.ParsePrivateKey([]byte(secret + "\n"))
	if err == nil {
		return signer, nil
	}

	const wayOut = "give that to 'shoal secret rotate'"
	if _, ok := errors.AsType[*ssh.PassphraseMissingError](err); ok {
		return nil, errors.New("the secret's key has a passphrase: make one with ssh-keygen -t ed25519 -N '', and " + wayOut)
	}
	if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(secret)); err == nil {
		return nil, errors.New("the secret holds a public key: the private one is the file without .pub; " + wayOut)
	}
	if strings.Contains(secret, "PRIVATE KEY") {
		return nil, errors.New("the secret's key is cut off, or has lost its line breaks: take its file, and " + wayOut)
	}
	return nil, errors.New("the secret holds no private key, which SSH needs: a token works with an https:// URL")
}

var errOtherHostKey = errors.New("the host key is not the pinned one")

// hostKeyError is the refusal of a server whose key has changed, or has yet to be confirmed.
type hostKeyError struct{ host, offered, pinned string }

func (e hostKeyError) Error() string {
	const advice = "if that is right, repeat 'shoal stack follow' with --host-key"
	if e.pinned == "" {
		return fmt.Sprintf("%s has the host key %s, which nobody has confirmed: %s", e.host, e.offered, advice)
	}
	return fmt.Sprintf("%s has the host key %s, and not %s: %s", e.host, e.offered, e.pinned, advice)
}

// shakeHands returns the server's key if it has shown one, also with an error.
func (c *Client) shakeHands(ctx context.Context, server string, config *ssh.ClientConfig, remote shoalapi.GitRemote) (
	_ *ssh.Client,
	shown ssh.PublicKey,
	_ error,
) {
	conn, err := c.dial(ctx, "tcp", server)
	if err != nil {
		return nil, nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })

	keys := make(chan ssh.PublicKey, 1)
	config.HostKeyCallback = func(_ string, _ net.Addr, key ssh.PublicKey) error {
		select {
		case keys <- key:
		default: // a long session exchanges keys again
		}

		trustsFirstKey := remote.HostKey == "" && !remote.NeedsHostKey
		if !trustsFirstKey && ssh.FingerprintSHA256(key) != remote.HostKey {
			return errOtherHostKey
		}
		return nil
	}

	secured, channels, requests, err := ssh.NewClientConn(conn, server, config)
	if len(keys) > 0 {
		shown = <-keys
	}
	if err != nil {
		return nil, shown, err
	}
	return ssh.NewClient(secured, channels, requests), shown, nil
}
