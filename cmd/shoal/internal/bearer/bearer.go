// Package bearer connects the client to the API on a team's listener, and holds `context login`, `token` and `logout`.
//
// The bearer comes from SHOAL_TOKEN, from a CI's ID token, or from the sign-in that a context keeps. The rest of the
// client knows of none of them: it dials a [Relay] within the process, and speaks plain HTTP to that as to a socket.
//
// The files, in the order of a request:
//
//	bearer.go     which swarm and which bearer the flags and variables mean
//	relay.go      adds the bearer, and explains failures
//	ci.go         trades a CI's ID token for a bearer
//	transport.go  chooses a manager, and repeats what was not carried out
//	manager.go    TLS, the pin and the proxy
//
// login.go has the commands, confirm.go their step in the browser, and signin.go what they store.
package bearer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/docker/cli/cli/command"
	cliflags "github.com/docker/cli/cli/flags"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// EnvHost works like DOCKER_HOST and overrides it. It also takes the https:// URLs of a team's listener.
	EnvHost = "SHOAL_HOST"
	// envToken holds a token, which also says where the swarm is.
	envToken = daemon.EnvToken

	envPin     = "SHOAL_PIN"
	envIDToken = daemon.EnvIDToken
	// GitHub's runner sets these for a job with the permission id-token: write.
	envRunnerURL   = "ACTIONS_ID_TOKEN_REQUEST_URL"
	envRunnerToken = daemon.EnvRunnerToken
)

// IsURL reports whether a host is given as a browser has it, rather than as a daemon's address.
func IsURL(host string) bool {
	host = strings.ToLower(unquote(host))
	return strings.HasPrefix(host, "https://") || strings.HasPrefix(host, "http://")
}

// Choose returns the relay to the swarm that the user means, or nil if that is not behind a team's listener. The first
// of these decides: --context, --host, SHOAL_HOST, SHOAL_TOKEN, and then docker/cli's choice of a context.
//
// A mistake is reported by the relay, so that commands which need no daemon work in spite of it.
func Choose(cli command.Cli, opts *cliflags.ClientOptions, getenv func(string) string) *Relay {
	host := getenv(EnvHost)
	if len(opts.Hosts) > 0 {
		host = opts.Hosts[0]
	}

	switch hasToken := getenv(envToken) != ""; {
	case opts.Context != "":
	case len(opts.Hosts) > 0 && !IsURL(host):
	case hasToken || IsURL(host):
		relay, err := chooseByURL(cli, host, getenv)
		if err != nil {
			return newFailingRelay(err)
		}
		return relay
	}

	return ForContext(cli.ContextStore(), cli.CurrentContext())
}

// chooseByURL returns the relay for the URLs in host. With a token, there need be none.
func chooseByURL(cli command.Cli, host string, getenv func(string) string) (*Relay, error) {
	if host != "" && !IsURL(host) {
		return nil, fmt.Errorf("%s is set, but %s is no https:// URL:\nbegin it with https://, or unset one of them",
			envToken, EnvHost)
	}

	addresses, err := parseURLs(host)
	if err != nil {
		return nil, err
	}
	if text := getenv(envToken); text != "" {
		return forToken(unquote(text), addresses)
	}

	if getenv(envIDToken) != "" || getenv(envRunnerURL) != "" {
		return forPipeline(addresses, getenv)
	}
	if name := findContext(cli.ContextStore(), addresses[0]); name != "" {
		return ForContext(cli.ContextStore(), name), nil
	}

	return nil, fmt.Errorf("you are not signed in at %s:\n"+
		"  a person runs 'shoal context login %[1]s'\n"+
		"  a script sets %s\n"+
		"  a GitHub job needs 'permissions: {id-token: write}'\n"+
		"  a GitLab job needs %s under 'id_tokens'", originOf(addresses[0]), envToken, envIDToken)
}

// forToken returns the relay for a token's text. If there are addresses, they replace the token's own.
func forToken(text string, addresses []string) (*Relay, error) {
	token, err := cluster.ParseToken(text)
	if err != nil {
		return nil, fmt.Errorf("%s is cut off, or is no token of Shoal's (it has %d characters):\n"+
			"copy all that 'shoal token create' printed, from shoal_ on.\n"+
			"If it is an application's, name the daemon with --host or --context", envToken, len(text))
	}

	// A pin recognizes the swarm at any address. Without one, only the name does.
	for _, address := range addresses {
		isKnown := slices.ContainsFunc(token.Addresses, func(own string) bool { return hostOf(own) == hostOf(address) })
		if token.Pin == "" && len(token.Addresses) > 0 && !isKnown {
			return nil, fmt.Errorf("%s is for %s, and is not sent to %s:\nuse that swarm's token, or unset %s",
				envToken, hostOf(token.Addresses[0]), hostOf(address), EnvHost)
		}
	}

	if len(addresses) == 0 {
		addresses = token.Addresses
	}
	if len(addresses) == 0 {
		return nil, fmt.Errorf("%s has no address: set %s to the console's URL", envToken, EnvHost)
	}

	const wayOut = "An admin makes a new " + envToken + " with 'shoal token create'"
	pinWayOut := wayOut
	if len(token.Addresses) > 0 && !slices.Contains(token.Addresses, addresses[0]) {
		pinWayOut = fmt.Sprintf("Check %s and its port: the token is for %s", EnvHost, originOf(token.Addresses[0]))
	}

	source := func(context.Context) (string, error) { return token.Text(), nil }
	return newRelay(newTransport(addresses, token.Pin, pinWayOut), source, wayOut), nil
}

// ExplainNoDaemon adds to the error of a command that has found no daemon, if a CI's job has meant to use a listener.
func ExplainNoDaemon(err error, lookupEnv func(string) (string, bool)) error {
	if !client.IsErrConnectionFailed(err) {
		return err
	}

	idToken, _ := lookupEnv(envIDToken)
	runner, _ := lookupEnv(envRunnerURL)
	host, _ := lookupEnv(EnvHost)
	if token, isSet := lookupEnv(envToken); isSet && token == "" {
		return fmt.Errorf("%w\n%s is set but empty: check that the job gets that secret", err, envToken)
	}
	if host == "" && idToken+runner != "" {
		return fmt.Errorf("%w\nTo use the job's ID token, set %s to the console's URL", err, EnvHost)
	}
	return err
}

// unquote removes what copying and .env files leave around a value.
func unquote(value string) string {
	return strings.TrimFunc(value, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune("\"'`\uFEFF", r)
	})
}

// parseURLs returns the HOST:PORT of each URL in a list with commas.
func parseURLs(list string) (addresses []string, err error) {
	if list == "" {
		return nil, nil
	}

	for text := range strings.SplitSeq(unquote(list), ",") {
		address, err := parseURL(text)
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}

// parseURL returns the HOST:PORT of a listener's URL. Its errors do not quote the URL, which may hold a secret.
func parseURL(text string) (string, error) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err == nil && u.Scheme == "http" {
		return "", errors.New("invalid URL: the swarm serves https://, and not http://")
	}
	if err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil || strings.Trim(u.Path, "/") != "" {
		return "", errors.New("invalid URL: give the console's, as in https://ops.example.org:8443")
	}

	port, err := strconv.ParseUint(cmp.Or(u.Port(), "443"), 10, 16)
	if err != nil || port == 0 {
		return "", fmt.Errorf("invalid port %s: give one from 1 to 65535", u.Port())
	}
	return net.JoinHostPort(strings.ToLower(u.Hostname()), strconv.FormatUint(port, 10)), nil
}

// originOf returns the URL of the listener at an address.
func originOf(address string) string { return "https://" + strings.TrimSuffix(address, ":443") }

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // a malformed address fails when it is dialed
	return host
}
