package machines

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"
)

// target is an argument of `shoal up`.
type target struct {
	user    string
	host    string
	sshPort string
	role    swarm.NodeRole // empty for automatic
	zone    string
	addr    string // IP address or interface to advertise; empty for automatic
	port    uint16 // the swarm's TCP port

	hasGivenPort bool // addr= names port
	sshOptions   []string
}

// These patterns admit nothing that ssh would take for an option, or a ProxyCommand's shell for syntax.
var (
	hostPattern = regexp.MustCompile(`^\w[\w.-]*$`)
	userPattern = regexp.MustCompile(`^\w[\w.@-]*$`)
	zonePattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[\pL\pN][\pL\pN_./-]*$`)
	})
)

// parseTarget parses [ssh://][USER@]HOST[:PORT][,KEY=VALUE...].
func parseTarget(arg string) (target, error) {
	fields := strings.Split(arg, ",")
	t := target{port: defaultPort}
	if err := t.setLogin(strings.TrimPrefix(strings.TrimSpace(fields[0]), "ssh://")); err != nil {
		return t, err
	}

	seen := map[string]bool{}
	for _, field := range fields[1:] {
		if strings.TrimSpace(field) == "" {
			continue
		}

		key, value, _ := strings.Cut(field, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		if seen[key] {
			return t, fmt.Errorf("%s is given twice", key)
		}

		seen[key] = true
		if err := t.setOption(key, strings.TrimSpace(value)); err != nil {
			return t, err
		}
	}

	return t, nil
}

func (t *target) setLogin(login string) error {
	if at := strings.LastIndex(login, "@"); at >= 0 {
		t.user, login = login[:at], login[at+1:]
		if !userPattern.MatchString(t.user) {
			return errors.New("the part before @ must be a user name, without a password")
		}
	}

	host, port, err := splitAddress(login)
	if err != nil {
		return fmt.Errorf("%w\nWrite [USER@]HOST[:PORT][,KEY=VALUE...], without spaces", err)
	}

	t.host = host
	if port != 0 {
		t.sshPort = strconv.Itoa(int(port))
	}

	return nil
}

func (t *target) setOption(key, value string) error {
	switch key {
	case "role":
		t.role = swarm.NodeRole(strings.ToLower(value))
		if t.role != swarm.NodeRoleManager && t.role != swarm.NodeRoleWorker {
			return fmt.Errorf("role %q is neither manager nor worker", value)
		}
	case "zone":
		t.zone = value
		return checkZone(value)
	case "addr":
		addr, port, err := splitAddress(value)
		if err != nil {
			return fmt.Errorf("%w: write addr=IP[:PORT] or addr=INTERFACE[:PORT]", err)
		}

		t.addr = addr
		if port != 0 {
			t.port, t.hasGivenPort = port, true
		}
	default:
		return fmt.Errorf("%q is none of role=, zone= and addr=; separate machines with spaces", key)
	}

	return nil
}

func checkZone(zone string) error {
	if !zonePattern().MatchString(zone) {
		return fmt.Errorf("zone %q is not a name such as eu-west-1a", zone)
	}

	return nil
}

// zoneLabels returns the engine labels of a machine in zone, which may be empty.
func zoneLabels(zone string) map[string]string {
	if zone == "" {
		return nil
	}

	return map[string]string{"zone": zone}
}

// splitAddress splits HOST[:PORT]. The port is 0 if there is none.
func splitAddress(s string) (string, uint16, error) {
	var port uint64
	host := strings.Trim(s, "[]")
	if h, p, err := net.SplitHostPort(s); err == nil {
		host = h
		port, err = strconv.ParseUint(p, 10, 16)
		if err != nil || port == 0 {
			return "", 0, fmt.Errorf("%q is not a port", p)
		}
	}

	if ip, err := netip.ParseAddr(host); (err != nil || ip.Zone() != "") && !hostPattern.MatchString(host) {
		return "", 0, fmt.Errorf("%q is not a name or an address", host)
	}

	return host, uint16(port), nil
}

// name returns HOST[:PORT], which identifies the machine in messages.
func (t target) name() string {
	return strings.TrimSuffix(net.JoinHostPort(t.host, t.sshPort), ":")
}

// url returns the machine's address in a context.
func (t target) url() string {
	u := url.URL{Scheme: "ssh", Host: t.name()}
	if t.user != "" {
		u.User = url.User(t.user)
	}

	return u.String()
}

// sshArgs returns the arguments that make ssh log in to the machine.
func (t target) sshArgs() []string {
	login := t.host
	if t.user != "" {
		login = t.user + "@" + login
	}
	if t.sshPort != "" {
		return slices.Concat(t.sshOptions, []string{"-p", t.sshPort, login})
	}

	return slices.Concat(t.sshOptions, []string{login})
}
