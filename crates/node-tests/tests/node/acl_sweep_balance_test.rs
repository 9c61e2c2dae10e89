//! The RPCs of the balancer on a node with an authorizer. The sweep cannot generate their JSON.

use crate::node::data_acls::{ALICE, BOB, SECURED, allow, connect};
use crate::node::test_node::on_a_node_with;
use crate::schema::balance::{
    BalanceCommand, BalanceCommandResult, BalanceQuery, BalanceStatus, Objective, RoundSteps,
};
use crate::schema::messages::balance::{AlterBalanceRequest, DescribeBalanceRequest};
use crate::security::acl::{Operation, Resource};
use crate::sim::client::Client;
use crate::types::ErrorCode;

const DENIED: Result<(), ErrorCode> = Err(ErrorCode::ClusterAuthorizationFailed);

async fn alter(client: &mut Client, command: &BalanceCommand) -> Result<(), ErrorCode> {
    let response = client.call(0, &AlterBalanceRequest::new(command, 5000)).await.unwrap();
    response.result::<BalanceCommandResult>().map(drop).map_err(|(code, _)| code)
}

async fn describe(client: &mut Client) -> Result<(), ErrorCode> {
    let request = DescribeBalanceRequest::new(&BalanceQuery::Status { metadata_offset: -1 }, 5000);
    client.call(0, &request).await.unwrap().result::<BalanceStatus>().map(drop).map_err(|(code, _)| code)
}

#[test]
fn goals_need_alter_and_the_steps_of_a_round_need_cluster_action() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let operator = &mut connect(&machine, ALICE).await;
        let peer = &mut connect(&machine, BOB).await;
        let state = BalanceCommand::State { objectives: vec![Objective::Balance], throttle: None };
        let cancel = BalanceCommand::Cancel { objectives: Vec::new() };
        let round = BalanceCommand::Round(RoundSteps::default());
        assert_eq!(describe(operator).await, DENIED);
        allow(&mut admin, "alice", Operation::Describe, Resource::Cluster).await;
        allow(&mut admin, "bob", Operation::ClusterAction, Resource::Cluster).await;
        assert_eq!(describe(operator).await, Ok(()));
        for command in [&state, &cancel] {
            assert_eq!((alter(operator, command).await, alter(peer, command).await), (DENIED, DENIED));
        }
        allow(&mut admin, "alice", Operation::Alter, Resource::Cluster).await;
        assert_eq!((alter(operator, &state).await, alter(operator, &cancel).await), (Ok(()), Ok(())));
        assert_eq!((alter(operator, &round).await, alter(peer, &round).await), (DENIED, Ok(())));
    });
}
