package aws

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	elb "github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2"
	"github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2/types"
)

// HealthCheckers returns the IPv4 ranges of the machine's VPC, in which a load balancer has its private addresses.
// Reading them needs no IAM permission.
func (c *Client) HealthCheckers(ctx context.Context) (ranges []netip.Prefix, _ error) {
	mac, err := c.readMetadata(ctx, "mac")
	if err != nil {
		return nil, err
	}

	item := "network/interfaces/macs/" + mac + "/vpc-ipv4-cidr-blocks"
	text, err := c.readMetadata(ctx, item)
	if err != nil {
		return nil, err
	}

	for line := range strings.SplitSeq(text, "\n") {
		subnet, err := netip.ParsePrefix(line)
		if err != nil {
			return nil, fmt.Errorf("instance metadata %s: %q is not a subnet", item, line)
		}

		ranges = append(ranges, subnet.Masked())
	}
	return ranges, nil
}

// BalancerHost returns the load balancer's DNS name.
func (c *Client) BalancerHost(ctx context.Context) (string, error) {
	balancer, err := c.describeBalancer(ctx)
	if err != nil {
		return "", err
	}
	return aws.ToString(balancer.DNSName), nil
}

func (c *Client) describeBalancer(ctx context.Context) (*types.LoadBalancer, error) {
	arn := c.cfg.Balancer
	out, err := c.elb.DescribeLoadBalancers(ctx, &elb.DescribeLoadBalancersInput{LoadBalancerArns: []string{arn}})
	if err != nil {
		return nil, err
	}
	if len(out.LoadBalancers) == 0 {
		return nil, fmt.Errorf(`there is no load balancer %s: correct "balancer" in daemon.json`, arn)
	}
	return &out.LoadBalancers[0], nil
}
