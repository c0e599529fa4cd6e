//! Users, their access and their credentials.

use std::time::Duration;

use clap::{Args, Subcommand};

const ROLES: [&str; 4] = ["viewer", "deployer", "developer", "admin"];

#[derive(Debug, Subcommand)]
pub enum TeamNoun {
    /// Sign in, and store a context
    Login(LoginArgs),
    /// Revoke the sign-in of the current context, and remove it
    Logout,
    /// Show the current user and its roles
    Whoami,
    /// Invite or remove people
    #[command(subcommand)]
    User(UserVerb),
    /// Manage robots, the accounts of scripts
    #[command(subcommand)]
    Robot(RobotVerb),
    /// Show or change who has which role
    #[command(subcommand)]
    Access(AccessVerb),
    /// Manage API tokens
    #[command(subcommand)]
    Token(AccessTokenVerb),
    /// Manage sign-in through OpenID Connect or GitHub
    #[command(subcommand)]
    Sso(SsoVerb),
    /// Let CI jobs deploy without a stored secret
    #[command(subcommand)]
    Trust(TrustVerb),
}

#[derive(Debug, Default, Args)]
pub struct LoginArgs {
    /// An invitation, the URL of the sign-in page, USER@HOST for SSH to a server, or HOST:PORT; default: the current cluster
    pub target: Option<String>,
    /// Reach the cluster at this address instead of those in the invitation; repeat for several
    #[arg(long = "address", value_name = "HOST:PORT")]
    pub addresses: Vec<String>,
    /// Fingerprint of the cluster's CA; needed with HOST:PORT
    #[arg(long, value_name = "FINGERPRINT")]
    pub ca_fingerprint: Option<String>,
    /// Use the token in this file, - for standard input
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<String>,
    /// Name of the context; default: USER@CLUSTER
    #[arg(long)]
    pub name: Option<String>,
    /// With SSH: the name of your user, which becomes an admin; default: your login name
    #[arg(long, value_name = "NAME", value_parser = super::cluster::parse_user)]
    pub user: Option<String>,
}

#[derive(Debug, Args)]
pub struct GrantOptions {
    /// The role in the scope
    #[arg(long, value_parser = ROLES)]
    pub role: Option<String>,
    /// APP, APP/ENV, '*/ENV' or '*'; default: -a and -e
    #[arg(long)]
    pub scope: Option<String>,
}

#[derive(Debug, Args)]
pub struct NewUser {
    pub name: String,
    #[command(flatten)]
    pub grant: GrantOptions,
}

#[derive(Debug, Subcommand)]
pub enum UserVerb {
    /// List people and robots
    List,
    /// Add a person, or let one sign in on another machine
    #[command(alias = "add")]
    Invite(NewUser),
    /// Remove a user with its roles, tokens and SSH keys, and end its sessions
    Remove { name: String },
    /// Let a removed user sign in through its provider again
    Unblock { name: String },
}

#[derive(Debug, Subcommand)]
pub enum RobotVerb {
    /// List the robots
    List,
    /// Add a robot; fleet token create gives it a token
    Add(NewUser),
    /// Remove a robot with its roles, tokens and SSH keys
    Remove { name: String },
}

#[derive(Debug, Subcommand)]
pub enum AccessVerb {
    /// List the grants, or those that reach a scope
    List {
        /// APP, APP/ENV, '*/ENV' or '*'; default: -a and -e
        scope: Option<String>,
        /// Only those of this user, robot or group
        #[arg(long)]
        user: Option<String>,
    },
    /// Set the role of a user, robot or group in a scope
    #[command(
        after_help = "viewer sees status and events. deployer also reads logs, deploys and sets variables. \
        developer also reads variables and data, and runs commands. admin also destroys, restores and grants."
    )]
    Grant {
        /// A user, a robot, or group:PROVIDER:GROUP
        subject: String,
        #[arg(value_parser = ROLES, required_unless_present = "create_apps")]
        role: Option<String>,
        /// APP, APP/ENV, '*/ENV' or '*'; default: -a and -e
        scope: Option<String>,
        /// Allow creating apps; the creator becomes admin of the app
        #[arg(long, conflicts_with = "role")]
        create_apps: bool,
    },
    /// Remove the role of a user, robot or group in a scope
    Revoke {
        subject: String,
        /// The scope of the grant; default: -a and -e
        scope: Option<String>,
        /// No longer allow creating apps
        #[arg(long, conflicts_with = "scope")]
        create_apps: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum AccessTokenVerb {
    /// List the valid tokens, sign-ins and invitations
    List {
        /// Only those of this user or robot
        #[arg(long)]
        user: Option<String>,
    },
    /// Create a token and print it
    #[command(after_help = "The token has the roles of its user. --role and --scope limit them.")]
    Create {
        /// What the token is for
        name: String,
        /// The robot that gets it; default: you
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        limit: GrantOptions,
        /// At most 365d
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = super::units::duration)]
        expires: Duration,
    },
    /// Revoke a token, and end its sessions
    Revoke { id: String },
}

#[derive(Debug, Subcommand)]
pub enum SsoVerb {
    /// List the providers
    List,
    /// Add or replace a provider; the client secret is read from standard input
    #[command(
        after_help = "Register this redirect URL with the provider: URL/.well-known/fleet/login/NAME/callback"
    )]
    Add(SsoAdd),
    /// Remove a provider, its sign-ins and the roles of its groups
    Remove { name: String },
}

#[derive(Debug, Args)]
pub struct SsoAdd {
    /// Its users are named LOGIN@NAME
    pub name: String,
    /// The issuer; with --github, the URL of a GitHub Enterprise Server
    #[arg(long, value_name = "URL", required_unless_present = "github")]
    pub issuer: Option<String>,
    /// Use a GitHub OAuth app
    #[arg(long)]
    pub github: bool,
    /// The id of the application at the provider
    #[arg(long, value_name = "ID")]
    pub client_id: String,
    /// Where browsers reach an ingress [default: the address of the dashboard]
    #[arg(long)]
    pub url: Option<String>,
    /// Only members can sign in; repeat for several. For GitHub: ORG or ORG/TEAM
    #[arg(long, value_name = "GROUP")]
    pub require_group: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum TrustVerb {
    /// List the rules
    List,
    /// Give a role to the jobs of a repository; default: deployer
    Add(TrustAdd),
    /// Remove a rule, and end the sessions of its jobs
    Remove { name: String },
}

#[derive(Debug, Args)]
pub struct TrustAdd {
    #[arg(value_parser = ["github", "gitlab"])]
    pub system: String,
    /// Such as acme/shop
    pub repository: String,
    /// The numeric id of the repository or project
    #[arg(long, value_name = "ID")]
    pub repository_id: Option<u64>,
    /// Only jobs of this ref, such as refs/heads/main or 'refs/tags/*'
    #[arg(long = "ref", value_name = "REF")]
    pub git_ref: Option<String>,
    /// Only jobs with this environment of the CI system
    #[arg(long, value_name = "NAME")]
    pub job_environment: Option<String>,
    /// Also jobs of pull and merge requests, which can run the code of a fork
    #[arg(long)]
    pub pull_requests: bool,
    /// The issuer of the ID tokens, for your own GitLab or GitHub server
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// Name of the rule and its robot
    #[arg(long)]
    pub name: Option<String>,
    #[command(flatten)]
    pub grant: GrantOptions,
}
