# See docs/guides/cloud.md. The swarm is named after the stack and its VPC, so that a later stack of the same name finds nothing
# of this one.
AWSTemplateFormatVersion: "2010-09-09"
Description: A Shoal swarm over two or three availability zones, behind a network load balancer

Parameters:
  Source:
    Type: String
    Description: URL of shoal_VERSION_ARCH.tar.zst, which every new machine downloads
    AllowedPattern: (?!.*shoal_0\.[12]\.[0-9]+_)https?://[A-Za-z0-9._~:/?&=%+@-]+
    ConstraintDescription: must be an http or https URL of Shoal 0.3.0 or later
  Checksum:
    Type: String
    Description: SHA-256 of that file, from SHA256SUMS
    AllowedPattern: "[0-9a-fA-F]{64}"
    ConstraintDescription: must be 64 hexadecimal digits
  Bucket:
    Type: String
    Description: Name of a private S3 bucket in this region, if Source is in one; the machines may read it
    Default: ""
    AllowedPattern: "[a-z0-9.-]*"
    ConstraintDescription: must be empty, or the name of a bucket
  KeyName:
    Type: AWS::EC2::KeyPair::KeyName
    Description: SSH key pair of the user admin
  SSHKeys:
    Type: String
    Description: Public SSH keys that new machines admit instead of KeyName
    Default: ""
    AllowedPattern: "[A-Za-z0-9+/=@., -]*"
    ConstraintDescription: must be empty, or keys such as "ssh-ed25519 AAAA" with commas between them
  SSHFrom:
    Type: String
    Description: Addresses that may connect by SSH
    AllowedPattern: ([0-9]{1,3}\.){3}[0-9]{1,3}/[0-9]{1,2}
    ConstraintDescription: must be a subnet such as 198.51.100.7/32
  ClientsFrom:
    Type: String
    Description: Addresses that may connect to published ports
    Default: 0.0.0.0/0
    AllowedPattern: ([0-9]{1,3}\.){3}[0-9]{1,3}/[0-9]{1,2}
    ConstraintDescription: must be a subnet such as 198.51.100.0/24
  OpenPorts:
    Type: String
    Description: Published ports that the balancer's firewall admits; "web" is 80 and 443
    Default: all
    AllowedValues: [all, web]
  Managers: {Type: Number, Default: 3, AllowedValues: [1, 3, 5]}
  ManagerType: {Type: String, Default: t3.medium}
  Workers: {Type: Number, Default: 3, MinValue: 0, MaxValue: 400}
  WorkerType: {Type: String, Default: t3.medium}
  OnDemandPercent:
    Type: Number
    Description: Share of the workers that are not Spot instances
    Default: 100
    MinValue: 0
    MaxValue: 100
  DiskSize: {Type: Number, Description: In GiB, Default: 40, MinValue: 8}
  Image:
    Type: AWS::SSM::Parameter::Value<AWS::EC2::Image::Id>
    Default: /aws/service/debian/release/12/latest/amd64
  HostedZone:
    Type: String
    Description: ID of a Route 53 zone that "shoal dns" may change
    Default: ""
    AllowedPattern: (Z[A-Z0-9]+)?
    ConstraintDescription: must be empty, or an ID such as Z0123456789ABC
  Zones:
    Type: String
    Description: Two or three availability zones; empty means the region's first three. Never change it later
    Default: ""
    AllowedPattern: ([a-z0-9-]+(,[a-z0-9-]+){1,2})?
    ConstraintDescription: must be empty, or two or three zones such as us-west-1a,us-west-1c
  Restore:
    Type: String
    Description: With "true", the machines of a new stack create no swarm, and wait for "shoal up --restore"
    Default: "false"
    AllowedValues: ["false", "true"]

Conditions:
  AwaitsRestore: !Equals [!Ref Restore, "true"]
  OpensAllPorts: !Equals [!Ref OpenPorts, all]
  HasBucket: !Not [!Equals [!Ref Bucket, ""]]
  HasHostedZone: !Not [!Equals [!Ref HostedZone, ""]]
  HasSSHKeys: !Not [!Equals [!Ref SSHKeys, ""]]
  HasZones: !Not [!Equals [!Ref Zones, ""]]
  # Commas are appended to Zones, since !Select fails beyond the end of a list.
  HasZoneC: !Or
    - !Equals [!Ref Zones, ""]
    - !Not [!Equals [!Select [2, !Split [",", !Join [",", [!Ref Zones, "", ""]]]], ""]]

Resources:
  Network:
    Type: AWS::EC2::VPC
    Properties: {CidrBlock: 172.31.0.0/16, EnableDnsHostnames: true, Tags: [{Key: Name, Value: !Ref "AWS::StackName"}]}
  Gateway:
    Type: AWS::EC2::InternetGateway
  GatewayAttachment:
    Type: AWS::EC2::VPCGatewayAttachment
    Properties: {VpcId: !Ref Network, InternetGatewayId: !Ref Gateway}
  Routes:
    Type: AWS::EC2::RouteTable
    Properties: {VpcId: !Ref Network}
  DefaultRoute:
    Type: AWS::EC2::Route
    DependsOn: GatewayAttachment
    Properties: {RouteTableId: !Ref Routes, DestinationCidrBlock: 0.0.0.0/0, GatewayId: !Ref Gateway}
  ZoneA:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Network
      CidrBlock: 172.31.0.0/20
      AvailabilityZone: !Select [0, !If [HasZones, !Split [",", !Sub "${Zones},,"], !GetAZs ""]]
      MapPublicIpOnLaunch: true
  RoutesA:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties: {SubnetId: !Ref ZoneA, RouteTableId: !Ref Routes}
  ZoneB:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Network
      CidrBlock: 172.31.16.0/20
      AvailabilityZone: !Select [1, !If [HasZones, !Split [",", !Sub "${Zones},,"], !GetAZs ""]]
      MapPublicIpOnLaunch: true
  RoutesB:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties: {SubnetId: !Ref ZoneB, RouteTableId: !Ref Routes}
  ZoneC:
    Type: AWS::EC2::Subnet
    Condition: HasZoneC
    Properties:
      VpcId: !Ref Network
      CidrBlock: 172.31.32.0/20
      AvailabilityZone: !Select [2, !If [HasZones, !Split [",", !Sub "${Zones},,"], !GetAZs ""]]
      MapPublicIpOnLaunch: true
  RoutesC:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Condition: HasZoneC
    Properties: {SubnetId: !Ref ZoneC, RouteTableId: !Ref Routes}

  # The swarm creates the listeners. A port without one is closed, whatever the security group allows.
  Balancer:
    Type: AWS::ElasticLoadBalancingV2::LoadBalancer
    DependsOn: GatewayAttachment
    Properties:
      Type: network
      Scheme: internet-facing
      Subnets: [!Ref ZoneA, !Ref ZoneB, !If [HasZoneC, !Ref ZoneC, !Ref "AWS::NoValue"]]
      SecurityGroups: [!Ref Public]
      LoadBalancerAttributes: [{Key: load_balancing.cross_zone.enabled, Value: "true"}]
  Public:
    Type: AWS::EC2::SecurityGroup
    Properties:
      GroupDescription: The load balancer
      VpcId: !Ref Network
      SecurityGroupIngress:
        - {IpProtocol: tcp, FromPort: 80, ToPort: 80, CidrIp: !Ref ClientsFrom}
        - {IpProtocol: tcp, FromPort: 443, ToPort: 443, CidrIp: !Ref ClientsFrom}
        - {IpProtocol: udp, FromPort: 443, ToPort: 443, CidrIp: !Ref ClientsFrom}
  PublicLowTCP:
    Type: AWS::EC2::SecurityGroupIngress
    Condition: OpensAllPorts
    Properties: {GroupId: !Ref Public, IpProtocol: tcp, FromPort: 1, ToPort: 21, CidrIp: !Ref ClientsFrom}
  PublicHighTCP:
    Type: AWS::EC2::SecurityGroupIngress
    Condition: OpensAllPorts
    Properties: {GroupId: !Ref Public, IpProtocol: tcp, FromPort: 23, ToPort: 65535, CidrIp: !Ref ClientsFrom}
  PublicUDP:
    Type: AWS::EC2::SecurityGroupIngress
    Condition: OpensAllPorts
    Properties: {GroupId: !Ref Public, IpProtocol: udp, FromPort: 1, ToPort: 65535, CidrIp: !Ref ClientsFrom}

  # The swarm's own ports are open only between machines, and all others only to the load balancer.
  Machines:
    Type: AWS::EC2::SecurityGroup
    Properties:
      GroupDescription: The machines of the swarm
      VpcId: !Ref Network
      SecurityGroupIngress:
        - {IpProtocol: tcp, FromPort: 22, ToPort: 22, CidrIp: !Ref SSHFrom}
        - {IpProtocol: tcp, FromPort: 1, ToPort: 2376, SourceSecurityGroupId: !Ref Public}
        - {IpProtocol: tcp, FromPort: 2378, ToPort: 7945, SourceSecurityGroupId: !Ref Public}
        - {IpProtocol: tcp, FromPort: 7947, ToPort: 65535, SourceSecurityGroupId: !Ref Public}
        - {IpProtocol: udp, FromPort: 1, ToPort: 4788, SourceSecurityGroupId: !Ref Public}
        - {IpProtocol: udp, FromPort: 4790, ToPort: 7945, SourceSecurityGroupId: !Ref Public}
        - {IpProtocol: udp, FromPort: 7947, ToPort: 65535, SourceSecurityGroupId: !Ref Public}
  SwarmPort:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      {GroupId: !Ref Machines, SourceSecurityGroupId: !Ref Machines, IpProtocol: tcp, FromPort: 2377, ToPort: 2377}
  TunnelPort:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      {GroupId: !Ref Machines, SourceSecurityGroupId: !Ref Machines, IpProtocol: udp, FromPort: 4789, ToPort: 4789}
  EncryptedTunnelPort:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      {GroupId: !Ref Machines, SourceSecurityGroupId: !Ref Machines, IpProtocol: udp, FromPort: 7946, ToPort: 7946}
  VolumePort:
    Type: AWS::EC2::SecurityGroupIngress
    Properties:
      {GroupId: !Ref Machines, SourceSecurityGroupId: !Ref Machines, IpProtocol: tcp, FromPort: 7946, ToPort: 7946}

  # The manager that writes this parameter creates the swarm. If it exists before the machines, none of them does.
  RestoreClaim:
    Type: AWS::SSM::Parameter
    Condition: AwaitsRestore
    Properties: {Name: !Sub "/shoal/${AWS::StackName}-${Network}/first-1", Type: String, Value: restore}

  ManagerRole:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement: [{Effect: Allow, Principal: {Service: ec2.amazonaws.com}, Action: "sts:AssumeRole"}]
      Policies:
        - PolicyName: shoal
          PolicyDocument:
            Version: "2012-10-17"
            Statement:
              - Effect: Allow
                Action: ["ssm:GetParameter", "ssm:PutParameter"]
                Resource: !Sub "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter\
                  /shoal/${AWS::StackName}-${Network}/*"
              - Effect: Allow
                Action:
                  - autoscaling:DescribeAutoScalingGroups
                  - autoscaling:DescribeAutoScalingInstances
                  - ec2:DescribeInternetGateways # CreateTargetGroup needs this and the next
                  - ec2:DescribeVpcs
                  - elasticloadbalancing:DescribeListeners
                  - elasticloadbalancing:DescribeLoadBalancers
                  - elasticloadbalancing:DescribeTags
                  - elasticloadbalancing:DescribeTargetGroups
                Resource: "*" # AWS cannot restrict these
              - Effect: Allow
                Action: ["elasticloadbalancing:CreateListener"]
                Resource: !Ref Balancer
              - Effect: Allow
                Action: ["elasticloadbalancing:CreateTargetGroup"]
                Resource: "*"
                Condition: {StringEquals: {"aws:RequestTag/shoal": !Sub "${AWS::StackName}-${Network}"}}
              # Only at creation, or a manager could make any resource its own.
              - Effect: Allow
                Action: ["elasticloadbalancing:AddTags"]
                Resource: "*"
                Condition: {StringEquals: {"elasticloadbalancing:CreateAction": [CreateListener, CreateTargetGroup]}}
              - Effect: Allow
                Action:
                  - autoscaling:AttachLoadBalancerTargetGroups
                  - autoscaling:CompleteLifecycleAction
                  - autoscaling:DetachLoadBalancerTargetGroups
                  - autoscaling:RecordLifecycleActionHeartbeat
                  - autoscaling:SetInstanceHealth
                  - autoscaling:SetInstanceProtection
                  - autoscaling:SuspendProcesses
                  - autoscaling:TerminateInstanceInAutoScalingGroup
                  - elasticloadbalancing:DeleteListener
                  - elasticloadbalancing:DeleteTargetGroup
                  - elasticloadbalancing:ModifyListener
                  - elasticloadbalancing:ModifyTargetGroupAttributes
                Resource: "*"
                Condition: {StringEquals: {"aws:ResourceTag/shoal": !Sub "${AWS::StackName}-${Network}"}}
              # This lets a disk outlive its machine. By the tag, "shoal cloud" still finds such a disk.
              - Effect: Allow
                Action: ["ec2:ModifyInstanceAttribute"]
                Resource: !Sub "arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:*"
                Condition: {StringEquals: {"aws:ResourceTag/shoal-stack": !Ref "AWS::StackName"}}
              - Effect: Allow
                Action: ["ecr:BatchGetImage", "ecr:GetAuthorizationToken", "ecr:GetDownloadUrlForLayer"]
                Resource: "*" # another account's repositories also need a policy of their own
  ManagerProfile:
    Type: AWS::IAM::InstanceProfile
    Properties: {Roles: [!Ref ManagerRole]}
  ManagerDNS:
    Type: AWS::IAM::RolePolicy
    Condition: HasHostedZone
    Properties:
      RoleName: !Ref ManagerRole
      PolicyName: dns
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Action: ["route53:ChangeResourceRecordSets", "route53:ListResourceRecordSets"]
            Resource: !Sub "arn:${AWS::Partition}:route53:::hostedzone/${HostedZone}"
            Condition: {"ForAllValues:StringEquals": {"route53:ChangeResourceRecordSetsRecordTypes": [A, AAAA, TXT]}}
          - Effect: Allow
            Action: ["route53:GetChange"]
            Resource: !Sub "arn:${AWS::Partition}:route53:::change/*"
          - Effect: Allow
            Action: ["route53:ListHostedZonesByName"]
            Resource: "*"

  WorkerRole:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement: [{Effect: Allow, Principal: {Service: ec2.amazonaws.com}, Action: "sts:AssumeRole"}]
      Policies:
        - PolicyName: shoal
          PolicyDocument:
            Version: "2012-10-17"
            Statement:
              - Effect: Allow
                Action: ["ssm:GetParameter"]
                Resource: !Sub "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter\
                  /shoal/${AWS::StackName}-${Network}/worker"
              - Effect: Allow
                Action: ["ssm:GetParameter"]
                Resource: !Sub "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter\
                  /shoal/${AWS::StackName}-${Network}/first-1"
              # Session Manager's policy, which many accounts attach to every instance, allows all parameters.
              - Effect: Deny
                Action: ["ssm:GetParameter", "ssm:GetParameterHistory", "ssm:GetParameters"]
                Resource: !Sub "arn:${AWS::Partition}:ssm:*:*:parameter/shoal/*/manager"
              - Effect: Allow
                Action: ["autoscaling:DescribeAutoScalingInstances"]
                Resource: "*"
              - Effect: Allow
                Action: ["autoscaling:CompleteLifecycleAction"]
                Resource: "*"
                Condition:
                  StringEquals:
                    aws:ResourceTag/shoal: !Sub "${AWS::StackName}-${Network}"
                    aws:ResourceTag/Name: !Sub "${AWS::StackName}-worker"
              - Effect: Allow
                Action: ["ecr:BatchGetImage", "ecr:GetAuthorizationToken", "ecr:GetDownloadUrlForLayer"]
                Resource: "*" # another account's repositories also need a policy of their own
  WorkerProfile:
    Type: AWS::IAM::InstanceProfile
    Properties: {Roles: [!Ref WorkerRole]}

  ArchiveAccess:
    Type: AWS::IAM::Policy
    Condition: HasBucket
    Properties:
      Roles: [!Ref ManagerRole, !Ref WorkerRole]
      PolicyName: archive
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Action: ["s3:GetObject"]
            Resource: !Sub "arn:${AWS::Partition}:s3:::${Bucket}/*"

  # The hop limit keeps a machine's role from containers that have a network of their own.
  ManagerTemplate:
    Type: AWS::EC2::LaunchTemplate
    Properties:
      LaunchTemplateData:
        ImageId: !Ref Image
        InstanceType: !Ref ManagerType
        KeyName: !If [HasSSHKeys, !Ref "AWS::NoValue", !Ref KeyName]
        IamInstanceProfile: {Arn: !GetAtt ManagerProfile.Arn}
        SecurityGroupIds: [!Ref Machines]
        MetadataOptions: {HttpTokens: required, HttpPutResponseHopLimit: 1}
        BlockDeviceMappings:
          - {DeviceName: /dev/xvda, Ebs: {VolumeSize: !Ref DiskSize, VolumeType: gp3, Encrypted: true}}
        TagSpecifications:
          - {ResourceType: instance, Tags: [{Key: shoal-stack, Value: !Ref "AWS::StackName"}]}
          - {ResourceType: volume, Tags: [{Key: shoal-stack, Value: !Ref "AWS::StackName"}]}
        UserData:
          Fn::Base64: !Sub |
            ## template: jinja
            #cloud-config
            packages: [ca-certificates, curl, zstd]
            write_files:
              - path: /etc/shoal/daemon.json
                content: |
                  {
                    "labels": ["zone={{ v1.availability_zone }}", "shoal.instance={{ v1.instance_id }}"],
                    "credential-helpers": {
                      "*.dkr.ecr*.*.${AWS::URLSuffix}": "shoal-aws",
                      "*.dkr-ecr*.*.on.aws": "shoal-aws"
                    },
                    "cloud": {
                      "provider": "aws",
                      "region": "${AWS::Region}",
                      "swarm": "${AWS::StackName}-${Network}",
                      "balancer": "${Balancer}",
                      "role": "manager"
                    }
                  }
            runcmd:
              - |
                set -e
                keys='${SSHKeys}'
                if [ -n "$keys" ] && id admin; then
                  echo "$keys" | tr , '\n' | su admin -c 'umask 077; mkdir -p ~/.ssh; cat >~/.ssh/authorized_keys'
                fi
                cd "$(mktemp -d -p /var/cache)"
                get() { curl -fsSL --retry 20 --retry-all-errors "$@"; }
                set --
                if [ -n '${Bucket}' ]; then # sign the request with the machine's role
                  metadata=http://169.254.169.254/latest
                  token=$(get -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 3600' $metadata/api/token)
                  ask() { get -H "X-aws-ec2-metadata-token: $token" "$metadata/meta-data/iam/security-credentials/$1"; }
                  role=$(ask "$(ask)")
                  field() { echo "$role" | sed -n 's/.*"'"$1"'" *: *"\([^"]*\)".*/\1/p'; }
                  set -- --aws-sigv4 'aws:amz:${AWS::Region}:s3' --user "$(field AccessKeyId):$(field SecretAccessKey)" \
                    -H "x-amz-security-token: $(field Token)" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
                fi
                get "$@" -o archive '${Source}'
                echo '${Checksum}  archive' | sha256sum --check
                tar --zstd -xf archive bin/shoal bin/shoal-aws
                grep -q shoal-join bin/shoal-aws || { echo 'Source must be Shoal 0.3.0 or later' >&2; exit 1; }
                mv archive "shoal_$(bin/shoal --version | cut -d' ' -f3)_$(dpkg --print-architecture).tar.zst"
                bin/shoal setup --from .
                if id admin; then usermod -aG shoal admin; fi
                rm -r bin shoal_*
  WorkerTemplate:
    Type: AWS::EC2::LaunchTemplate
    Properties:
      LaunchTemplateData:
        ImageId: !Ref Image
        InstanceType: !Ref WorkerType
        KeyName: !If [HasSSHKeys, !Ref "AWS::NoValue", !Ref KeyName]
        IamInstanceProfile: {Arn: !GetAtt WorkerProfile.Arn}
        SecurityGroupIds: [!Ref Machines]
        MetadataOptions: {HttpTokens: required, HttpPutResponseHopLimit: 1}
        BlockDeviceMappings:
          - {DeviceName: /dev/xvda, Ebs: {VolumeSize: !Ref DiskSize, VolumeType: gp3, Encrypted: true}}
        TagSpecifications:
          - {ResourceType: instance, Tags: [{Key: shoal-stack, Value: !Ref "AWS::StackName"}]}
          - {ResourceType: volume, Tags: [{Key: shoal-stack, Value: !Ref "AWS::StackName"}]}
        UserData:
          Fn::Base64: !Sub |
            ## template: jinja
            #cloud-config
            packages: [ca-certificates, curl, zstd]
            write_files:
              - path: /etc/shoal/daemon.json
                content: |
                  {
                    "labels": ["zone={{ v1.availability_zone }}", "shoal.instance={{ v1.instance_id }}"],
                    "credential-helpers": {
                      "*.dkr.ecr*.*.${AWS::URLSuffix}": "shoal-aws",
                      "*.dkr-ecr*.*.on.aws": "shoal-aws"
                    },
                    "cloud": {
                      "provider": "aws",
                      "region": "${AWS::Region}",
                      "swarm": "${AWS::StackName}-${Network}",
                      "role": "worker"
                    }
                  }
            runcmd:
              - |
                set -e
                keys='${SSHKeys}'
                if [ -n "$keys" ] && id admin; then
                  echo "$keys" | tr , '\n' | su admin -c 'umask 077; mkdir -p ~/.ssh; cat >~/.ssh/authorized_keys'
                fi
                cd "$(mktemp -d -p /var/cache)"
                get() { curl -fsSL --retry 20 --retry-all-errors "$@"; }
                set --
                if [ -n '${Bucket}' ]; then # sign the request with the machine's role
                  metadata=http://169.254.169.254/latest
                  token=$(get -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 3600' $metadata/api/token)
                  ask() { get -H "X-aws-ec2-metadata-token: $token" "$metadata/meta-data/iam/security-credentials/$1"; }
                  role=$(ask "$(ask)")
                  field() { echo "$role" | sed -n 's/.*"'"$1"'" *: *"\([^"]*\)".*/\1/p'; }
                  set -- --aws-sigv4 'aws:amz:${AWS::Region}:s3' --user "$(field AccessKeyId):$(field SecretAccessKey)" \
                    -H "x-amz-security-token: $(field Token)" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
                fi
                get "$@" -o archive '${Source}'
                echo '${Checksum}  archive' | sha256sum --check
                tar --zstd -xf archive bin/shoal bin/shoal-aws
                grep -q shoal-join bin/shoal-aws || { echo 'Source must be Shoal 0.3.0 or later' >&2; exit 1; }
                mv archive "shoal_$(bin/shoal --version | cut -d' ' -f3)_$(dpkg --print-architecture).tar.zst"
                bin/shoal setup --from .
                if id admin; then usermod -aG shoal admin; fi
                rm -r bin shoal_*

  # The groups have no update policy: a rolling update with a wrong Source would replace every manager with a machine
  # that cannot join. A change applies to new machines only.
  #
  # A machine that does not complete the hook shoal-join is replaced. Shoal before 0.3.0 would join, take data and never
  # complete it, so Source and the user data refuse such an archive.
  #
  # A template cannot suspend AZRebalance and ReplaceUnhealthy, which delete machines with data. The leader does that.
  ManagerGroup:
    Type: AWS::AutoScaling::AutoScalingGroup
    DependsOn: [DefaultRoute, RoutesA, RoutesB, SwarmPort, TunnelPort, EncryptedTunnelPort, VolumePort]
    Metadata: # the real DependsOn takes no condition
      DependsOn: [!If [HasZoneC, !Ref RoutesC, ""], !If [AwaitsRestore, !Ref RestoreClaim, ""]]
    Properties:
      MinSize: !Ref Managers
      MaxSize: "7"
      DesiredCapacity: !Ref Managers
      LaunchTemplate: {LaunchTemplateId: !Ref ManagerTemplate, Version: !GetAtt ManagerTemplate.LatestVersionNumber}
      VPCZoneIdentifier: [!Ref ZoneA, !Ref ZoneB, !If [HasZoneC, !Ref ZoneC, !Ref "AWS::NoValue"]]
      LifecycleHookSpecificationList:
        - LifecycleHookName: shoal-join
          LifecycleTransition: autoscaling:EC2_INSTANCE_LAUNCHING
          HeartbeatTimeout: 900
          DefaultResult: ABANDON
        - LifecycleHookName: shoal-leave
          LifecycleTransition: autoscaling:EC2_INSTANCE_TERMINATING
          HeartbeatTimeout: 300
          DefaultResult: CONTINUE
      Tags:
        - {Key: Name, Value: !Sub "${AWS::StackName}-manager", PropagateAtLaunch: true}
        - {Key: shoal, Value: !Sub "${AWS::StackName}-${Network}", PropagateAtLaunch: true}
  WorkerGroup:
    Type: AWS::AutoScaling::AutoScalingGroup
    DependsOn: [DefaultRoute, RoutesA, RoutesB, SwarmPort, TunnelPort, EncryptedTunnelPort, VolumePort, Balancer]
    Metadata: {DependsOn: !If [HasZoneC, !Ref RoutesC, ""]} # the real DependsOn takes no condition
    Properties:
      MinSize: "0"
      MaxSize: "400"
      DesiredCapacity: !Ref Workers
      CapacityRebalance: true
      MixedInstancesPolicy:
        InstancesDistribution:
          OnDemandPercentageAboveBaseCapacity: !Ref OnDemandPercent
          SpotAllocationStrategy: price-capacity-optimized
        LaunchTemplate:
          LaunchTemplateSpecification:
            LaunchTemplateId: !Ref WorkerTemplate
            Version: !GetAtt WorkerTemplate.LatestVersionNumber
          Overrides: [{InstanceType: !Ref WorkerType}]
      VPCZoneIdentifier: [!Ref ZoneA, !Ref ZoneB, !If [HasZoneC, !Ref ZoneC, !Ref "AWS::NoValue"]]
      LifecycleHookSpecificationList:
        - LifecycleHookName: shoal-join
          LifecycleTransition: autoscaling:EC2_INSTANCE_LAUNCHING
          HeartbeatTimeout: 900
          DefaultResult: ABANDON
        - LifecycleHookName: shoal-leave
          LifecycleTransition: autoscaling:EC2_INSTANCE_TERMINATING
          HeartbeatTimeout: 300
          DefaultResult: CONTINUE
      Tags:
        - {Key: Name, Value: !Sub "${AWS::StackName}-worker", PropagateAtLaunch: true}
        - {Key: shoal, Value: !Sub "${AWS::StackName}-${Network}", PropagateAtLaunch: true}

Outputs:
  Address:
    Description: The host name at which published ports are reached
    Value: !GetAtt Balancer.DNSName
  Swarm:
    Description: The value of the tag "shoal", and the directory of the parameters below /shoal
    Value: !Sub "${AWS::StackName}-${Network}"
