package aws

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling/types"

	"shoal.dev/shoal/internal/edge/cloud"
)

// harmfulProcesses are those with which Auto Scaling terminates machines that may have data.
var harmfulProcesses = []string{"AZRebalance", "ReplaceUnhealthy"}

func isSuspended(g types.AutoScalingGroup) bool {
	active := slices.Clone(harmfulProcesses)
	for _, s := range g.SuspendedProcesses {
		active = slices.DeleteFunc(active, func(name string) bool { return name == aws.ToString(s.ProcessName) })
	}
	return len(active) == 0
}

// FindHazard implements [cloud.Backend].
func (c *Client) FindHazard(ctx context.Context) (string, error) {
	groups, err := c.listGroups(ctx)
	if slices.ContainsFunc(groups, func(g types.AutoScalingGroup) bool { return !isSuspended(g) }) {
		return "AWS deletes a machine with its data if it stops or fails, or to balance the zones", nil
	}
	return "", err
}

// Protect implements [cloud.Backend]. A step that fails does not hold up the others.
func (c *Client) Protect(ctx context.Context, machines cloud.Machines) error {
	errs := []error{c.protectFromScaleIn(ctx, machines.WithData)}
	groups, err := c.listGroups(ctx)
	errs = append(errs, err)

	for _, g := range groups {
		if err := c.suspendProcesses(ctx, g); err != nil { // AWS then still replaces machines itself
			errs = append(errs, err)
			continue
		}

		for _, i := range g.Instances {
			if i.LifecycleState == types.LifecycleStateInService {
				errs = append(errs, c.tendInstance(ctx, i, machines))
			}
		}
	}

	isDenied := func(err error) bool { return hasCode(err, "AccessDenied") || hasCode(err, "UnauthorizedOperation") }
	if i := slices.IndexFunc(errs, isDenied); i >= 0 {
		advice := fmt.Errorf("AWS could delete data until you run '%s': %w", cloud.HazardRemedy, errs[i])
		errs = append(slices.DeleteFunc(errs, isDenied), advice)
	}
	return errors.Join(errs...)
}

func (c *Client) suspendProcesses(ctx context.Context, g types.AutoScalingGroup) error {
	if isSuspended(g) {
		return nil
	}

	_, err := c.scaling.SuspendProcesses(ctx, &autoscaling.SuspendProcessesInput{
		AutoScalingGroupName: g.AutoScalingGroupName,
		ScalingProcesses:     harmfulProcesses,
	})
	return err
}

// tendInstance keeps a machine's disk if it needs that, and does the work of ReplaceUnhealthy if that loses nothing.
// The last manager is never replaced, since it is the leader that runs this.
func (c *Client) tendInstance(ctx context.Context, i types.Instance, machines cloud.Machines) error {
	id := aws.ToString(i.InstanceId)
	isUnhealthy := strings.EqualFold(aws.ToString(i.HealthStatus), "Unhealthy")
	hasFailed := isUnhealthy && !slices.Contains(machines.Up, id)
	// The protection remembers data whose task the swarm has forgotten.
	hasData := slices.Contains(machines.WithData, id) || aws.ToBool(i.ProtectedFromScaleIn)

	var err error
	if hasData || slices.Contains(machines.Managers, id) {
		err = c.keepDisk(ctx, id)
	}
	isTerminated := hasFailed && isDiskless(err)

	switch {
	case hasFailed && hasData:
		return fmt.Errorf("machine %s has stopped or failed, and is not replaced because it may have data: "+
			"start it again, or see 'shoal cloud ls'", id)
	case err != nil && !isTerminated:
		return fmt.Errorf("keeping the disk of %s: %w", id, err)
	case hasFailed:
		in := &autoscaling.TerminateInstanceInAutoScalingGroupInput{
			InstanceId:                     &id,
			ShouldDecrementDesiredCapacity: new(false),
		}
		_, err = c.scaling.TerminateInstanceInAutoScalingGroup(ctx, in)
	case isUnhealthy: // the mark would outlast the failure, and make the next reboot look like one
		in := &autoscaling.SetInstanceHealthInput{InstanceId: &id, HealthStatus: new("Healthy")}
		_, err = c.scaling.SetInstanceHealth(ctx, in)
	}
	return err
}
