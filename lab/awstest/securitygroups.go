package awstest

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/lab"
)

// ingressRule is an inbound rule of one of the template's security groups.
type ingressRule struct {
	Group    string `yaml:"GroupId"`
	Protocol string `yaml:"IpProtocol"`
	From     int    `yaml:"FromPort"`
	To       int    `yaml:"ToPort"`
	// One of these names the source: a security group, or a parameter of the template.
	SourceGroup string `yaml:"SourceSecurityGroupId"`
	Parameter   string `yaml:"CidrIp"`
}

// balancerDSCP marks the load balancer's packets. A rule that names the load balancer's security group admits them even
// if they have a client's address.
const balancerDSCP = 3

// machinesTable filters what the lab's switch sends to the hosts. A security group admits all replies. The switch
// tracks no connections, so it admits TCP segments that open none, and the answers of the lab's DNS server.
const machinesTable = `table bridge aws {
	chain machines {
		tcp flags & (syn | ack) != syn accept
		iifname "registry" meta l4proto udp accept
		%s
		meta l4proto { tcp, udp, sctp } drop
	}
	chain forward {
		type filter hook forward priority 0
		oifname "node*" jump machines
	}
}`

// renderMachinesGroup returns the machines' security group as an nft script. SSHFrom is the lab's client.
func (s *stack) renderMachinesGroup() (string, error) {
	sources := map[string]string{
		"Machines": `iifname "node*"`,
		"Public":   fmt.Sprint("ip dscp ", balancerDSCP),
		"SSHFrom":  "ip saddr " + lab.ClientAddr,
	}

	var rules []string
	for _, r := range s.ingress["Machines"] {
		source, ok := sources[r.SourceGroup+r.Parameter]
		if !ok {
			return "", fmt.Errorf("the mock does not know the source of the rule %+v", r)
		}

		rules = append(rules, fmt.Sprintf("%s %s dport >= %d %[2]s dport <= %[4]d accept", source, r.Protocol, r.From, r.To))
	}
	return fmt.Sprintf(machinesTable, strings.Join(rules, "\n")), nil
}

// isPublic reports whether the load balancer's security group admits clients to a TCP port.
func (s *stack) isPublic(port int) bool {
	return slices.ContainsFunc(s.ingress["Public"], func(r ingressRule) bool {
		return r.Parameter == "ClientsFrom" && r.Protocol == "tcp" && r.From <= port && port <= r.To
	})
}
