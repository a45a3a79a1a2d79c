package aws

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	elb "github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2"
	"github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2/types"

	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/edge/cloud"
)

const (
	// maxListeners is AWS's limit for a network load balancer.
	maxListeners = 50
	// A machine gets no new connections after healthThreshold failed checks.
	healthIntervalSeconds = 5
	healthThreshold       = 2
	// udpHealthPort is sshd's, because health checks cannot use UDP.
	udpHealthPort = "22"
	httpsPort     = 443
	// drainSeconds is how long a terminating machine keeps its connections, and how long "shoal cloud" waits for the
	// balancer to leave it. AWS recommends at least 120, because new connections arrive for a while.
	drainSeconds = "120"

	optOut = "publish another port, or add the label shoal.balancer=false"
)

// listener is a wanted listener, with a target group of its own.
type listener struct {
	port     int32
	protocol types.ProtocolEnum
	service  string
	// groupProtocol is the protocol of the target group; see [inventory.chooseGroupProtocol].
	groupProtocol types.ProtocolEnum
}

// Balance implements [cloud.Backend]. It starts from what exists, so it completes or removes whatever an interrupted
// call has left.
func (c *Client) Balance(ctx context.Context, ports []cloud.Port) error {
	c.balancing.Lock()
	defer c.balancing.Unlock()

	inv, err := c.takeInventory(ctx)
	if err != nil {
		return err
	}

	wanted, failed := planListeners(ports)
	for port, l := range wanted {
		l.groupProtocol = inv.chooseGroupProtocol(l)
		wanted[port] = l
	}

	failed.Add("", cmp.Or(inv.removeListeners(ctx, wanted)...))
	failed.Add("", cmp.Or(inv.removeTargetGroups(ctx, wanted)...))
	for _, port := range slices.Sorted(maps.Keys(wanted)) {
		l := wanted[port]
		if err := inv.ensureListener(ctx, l); err != nil {
			failed.Add(l.service, fmt.Errorf("port %d of %s: %w", port, l.service, err))
		}
	}

	return failed.OrNil()
}

// planListeners returns the listeners by port, and the errors of the ports that cannot have one.
func planListeners(ports []cloud.Port) (map[int32]listener, cloud.PortErrors) {
	wanted := map[int32]listener{}
	failed := cloud.PortErrors{}
	counts := countPorts(ports)

	for _, p := range ports {
		name := fmt.Sprint(p.Port, "/", p.Protocol)
		switch {
		case counts[p.Service] > maxListeners: // a part of a range is useless, and would leave no room for others
			failed.Add(p.Service, fmt.Errorf("%s has %d ports, and a balancer only %d listeners; "+
				"publish fewer, or add the label shoal.balancer=false", p.Service, counts[p.Service], maxListeners))
		case p.Protocol == "sctp":
			failed.Add(p.Service, fmt.Errorf("port %s of %s: AWS does not balance SCTP; %s", name, p.Service, optOut))
		case cloudinfo.IsMachinePort(name):
			failed.Add(p.Service, fmt.Errorf("port %s of %s: the machines use it; %s", name, p.Service, optOut))
		default:
			l := listener{port: int32(p.Port), service: p.Service}
			l.protocol = types.ProtocolEnum(strings.ToUpper(p.Protocol))
			if other, ok := wanted[l.port]; ok && other.protocol != l.protocol {
				l.protocol = types.ProtocolEnumTcpUdp
			}

			wanted[l.port] = l
		}
	}

	return wanted, failed
}

// countPorts returns how many listeners each service needs. TCP and UDP share one.
func countPorts(ports []cloud.Port) map[string]int {
	counts := map[string]int{}
	seen := map[cloud.Port]bool{}
	for _, p := range ports {
		if key := (cloud.Port{Port: p.Port, Service: p.Service}); !seen[key] {
			seen[key] = true
			counts[p.Service]++
		}
	}

	return counts
}

// chooseGroupProtocol returns the protocol of a listener's target group, which can never change. A new group closes
// its port for minutes, and cannot be prepared, because AWS checks no target of a group without a listener. So a TCP
// listener uses a TCP_UDP group where UDP has been or is likely to come. Elsewhere it does not, because such a group
// must preserve clients' addresses.
func (inv *inventory) chooseGroupProtocol(l listener) types.ProtocolEnum {
	if l.protocol != types.ProtocolEnumTcp {
		return l.protocol
	}

	forTCP := listener{port: l.port, groupProtocol: types.ProtocolEnumTcp}
	forBoth := listener{port: l.port, groupProtocol: types.ProtocolEnumTcpUdp}
	_, hasTCPGroup := inv.targetGroups[inv.targetGroupName(forTCP)]
	mayGetHTTP3 := l.port == httpsPort && inv.isIPv4Only // with IPv6, UDP needs another kind of target

	if inv.keepsTargetGroup(forBoth) || (mayGetHTTP3 && !hasTCPGroup) {
		return types.ProtocolEnumTcpUdp
	}
	return types.ProtocolEnumTcp
}

// namePrefix starts the names of the swarm's target groups, which may have 32 characters.
func (c *Client) namePrefix() string {
	sum := sha256.Sum256([]byte(c.cfg.Swarm))
	return fmt.Sprintf("shoal-%x-", sum[:6])
}

func (c *Client) targetGroupName(l listener) string {
	protocol := strings.ToLower(strings.ReplaceAll(string(l.groupProtocol), "_", "-"))
	return fmt.Sprint(c.namePrefix(), protocol, "-", l.port)
}

func (c *Client) tags() []types.Tag { return []types.Tag{{Key: new(tagKey), Value: &c.cfg.Swarm}} }

// removeListeners deletes the listeners that are not wanted, unless it can change them into the wanted ones.
func (inv *inventory) removeListeners(ctx context.Context, wanted map[int32]listener) (errs []error) {
	for _, port := range slices.Sorted(maps.Keys(inv.listeners)) {
		l := inv.listeners[port]
		if !inv.isOurs[aws.ToString(l.ListenerArn)] || wanted[port].protocol == l.Protocol {
			continue
		}

		if next, isWanted := wanted[port]; isWanted && inv.keepsTargetGroup(next) {
			in := &elb.ModifyListenerInput{ListenerArn: l.ListenerArn, Protocol: next.protocol}
			if _, err := inv.elb.ModifyListener(ctx, in); err != nil {
				errs = append(errs, fmt.Errorf("changing the protocols of port %d: %w", port, err))
			}
			continue
		}

		if _, err := inv.elb.DeleteListener(ctx, &elb.DeleteListenerInput{ListenerArn: l.ListenerArn}); err != nil {
			errs = append(errs, fmt.Errorf("closing port %d: %w", port, err))
		} else {
			delete(inv.listeners, port)
		}
	}

	return errs
}

func (inv *inventory) removeTargetGroups(ctx context.Context, wanted map[int32]listener) (errs []error) {
	unwanted := maps.Clone(inv.targetGroups)
	for _, l := range wanted {
		delete(unwanted, inv.targetGroupName(l))
	}

	for _, name := range slices.Sorted(maps.Keys(unwanted)) {
		arn := unwanted[name]
		if !inv.isOurs[arn] || inv.isInUse(arn) {
			continue
		}

		if err := inv.removeTargetGroup(ctx, arn); err != nil {
			errs = append(errs, fmt.Errorf("removing target group %s: %w", name, err))
		}
	}

	return errs
}

// removeTargetGroup detaches first: an Auto Scaling group with a deleted target group cannot launch machines.
func (inv *inventory) removeTargetGroup(ctx context.Context, arn string) error {
	for _, g := range inv.groups {
		if !slices.Contains(g.TargetGroupARNs, arn) {
			continue
		}

		_, err := inv.scaling.DetachLoadBalancerTargetGroups(ctx, &autoscaling.DetachLoadBalancerTargetGroupsInput{
			AutoScalingGroupName: g.AutoScalingGroupName,
			TargetGroupARNs:      []string{arn},
		})
		if err != nil {
			return err
		}
	}

	_, err := inv.elb.DeleteTargetGroup(ctx, &elb.DeleteTargetGroupInput{TargetGroupArn: &arn})
	return err
}

func (inv *inventory) ensureListener(ctx context.Context, l listener) error {
	existing, exists := inv.listeners[l.port]
	switch {
	case exists && !inv.isOurs[aws.ToString(existing.ListenerArn)]:
		return errors.New("it has a listener that the swarm did not create; delete that, " + optOut)
	case !exists && len(inv.listeners) >= maxListeners:
		return fmt.Errorf("all %d listeners are in use; free one with the label shoal.balancer=false", maxListeners)
	}

	arn, err := inv.ensureTargetGroup(ctx, l)
	if err != nil {
		return err
	}
	if err := inv.attachTargetGroup(ctx, arn); err != nil || exists {
		return err
	}

	return inv.createListener(ctx, l, arn)
}

// ensureTargetGroup returns the ARN of the listener's target group.
func (inv *inventory) ensureTargetGroup(ctx context.Context, l listener) (string, error) {
	name := inv.targetGroupName(l)
	switch arn, exists := inv.targetGroups[name]; {
	case inv.isOurs[arn]:
		return arn, nil
	case exists:
		return "", fmt.Errorf("target group %s lacks the tag %s=%s: tag or delete it", name, tagKey, inv.cfg.Swarm)
	}

	in := &elb.CreateTargetGroupInput{
		Name:                       &name,
		VpcId:                      inv.vpc,
		Port:                       &l.port,
		Protocol:                   l.groupProtocol,
		HealthCheckProtocol:        types.ProtocolEnumTcp,
		HealthCheckIntervalSeconds: aws.Int32(healthIntervalSeconds),
		HealthCheckTimeoutSeconds:  aws.Int32(healthIntervalSeconds - 1),
		HealthyThresholdCount:      aws.Int32(healthThreshold),
		UnhealthyThresholdCount:    aws.Int32(healthThreshold),
		Tags:                       inv.tags(),
	}
	if l.protocol == types.ProtocolEnumUdp {
		in.HealthCheckPort = new(udpHealthPort)
	}

	out, err := inv.elb.CreateTargetGroup(ctx, in)
	if err != nil {
		return "", err
	}

	return aws.ToString(out.TargetGroups[0].TargetGroupArn), nil
}

func (inv *inventory) attachTargetGroup(ctx context.Context, arn string) error {
	for _, g := range inv.groups {
		if slices.Contains(g.TargetGroupARNs, arn) {
			continue
		}

		_, err := inv.scaling.AttachLoadBalancerTargetGroups(ctx, &autoscaling.AttachLoadBalancerTargetGroupsInput{
			AutoScalingGroupName: g.AutoScalingGroupName,
			TargetGroupARNs:      []string{arn},
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// createListener also sets the target group's attributes, so that an interruption cannot leave them unset.
func (inv *inventory) createListener(ctx context.Context, l listener, targetGroup string) error {
	drain := types.TargetGroupAttribute{Key: new("deregistration_delay.timeout_seconds"), Value: new(drainSeconds)}
	_, err := inv.elb.ModifyTargetGroupAttributes(ctx, &elb.ModifyTargetGroupAttributesInput{
		TargetGroupArn: &targetGroup,
		Attributes:     []types.TargetGroupAttribute{drain},
	})
	if err != nil {
		return err
	}

	out, err := inv.elb.CreateListener(ctx, &elb.CreateListenerInput{
		LoadBalancerArn: &inv.cfg.Balancer,
		Port:            &l.port,
		Protocol:        l.protocol,
		DefaultActions:  []types.Action{{Type: types.ActionTypeEnumForward, TargetGroupArn: &targetGroup}},
		Tags:            inv.tags(),
	})
	if err == nil {
		inv.listeners[l.port] = out.Listeners[0]
	}

	return err
}
