//! Compares two parts of JSON Schemas for equality. The compatibility check of the registry needs this for keywords
//! such as `if`, whose effect it does not compute, and which it accepts only if they are unchanged. Each call compares
//! one node, and returns the pairs of children that must be equal too.
//!
//! The graph has no titles or descriptions, and it has the target of each `$ref`. So equal graphs have the same meaning,
//! which is not true of equal texts.
//!
//! A `Typed` node has the constraints for values of one type. An `Opaque` node is a keyword such as `if`: its `fixed`
//! subschemas must never change, and its `widening` ones may accept more in a new version. Equality requires both kinds
//! to be unchanged.

use super::{ANYTHING, Node, NodeId, Typed};

/// The pairs of children that must also be equal, or `None` if the nodes themselves differ.
pub(super) fn children_to_compare(one: &Node, other: &Node) -> Option<Vec<(NodeId, NodeId)>> {
    let (ones, others) = match (one, other) {
        (Node::AllOf(ones), Node::AllOf(others)) => (ones.clone(), others.clone()),
        (Node::Union { branches, is_exclusive }, Node::Union { branches: others, is_exclusive: other })
            if is_exclusive == other =>
        {
            (branches.clone(), others.clone())
        }
        (Node::Not(one), Node::Not(other)) => (vec![*one], vec![*other]),
        (Node::Values(ones), Node::Values(others)) if ones == others => return Some(Vec::new()),
        (Node::Opaque(one), Node::Opaque(other)) if one.keyword == other.keyword && one.text == other.text => {
            ([&one.fixed[..], &one.widening[..]].concat(), [&other.fixed[..], &other.widening[..]].concat())
        }
        (Node::Typed(one), Node::Typed(other)) => {
            let (one, ones) = without_edges(one);
            let (other, others) = without_edges(other);
            (one == other).then_some((ones, others))?
        }
        _ => return None,
    };
    (ones.len() == others.len()).then(|| ones.into_iter().zip(others).collect())
}

/// The work of [`children_to_compare`] for this node, as steps of the search.
pub(super) fn size(node: &Node) -> usize {
    match node {
        Node::AllOf(children) | Node::Union { branches: children, .. } => children.len(),
        Node::Not(_) => 1,
        Node::Values(values) => values.len(),
        Node::Opaque(opaque) => opaque.fixed.len(),
        Node::Typed(typed) => {
            let maps = [&typed.properties, &typed.pattern_properties, &typed.dependencies];
            maps.iter().map(|map| map.len()).sum::<usize>() + typed.required.len() + typed.first_items.len()
        }
    }
}

/// Returns a copy in which all children are the same placeholder, so that `==` compares only the constraints of the
/// node itself. Also returns those children.
fn without_edges(typed: &Typed) -> (Typed, Vec<NodeId>) {
    let mut typed = typed.clone();
    let maps = [&mut typed.properties, &mut typed.pattern_properties, &mut typed.dependencies];
    let edges = (maps.into_iter().flat_map(|map| map.values_mut()))
        .chain(&mut typed.first_items)
        .chain(&mut typed.contains)
        .chain([&mut typed.property_names, &mut typed.others]);
    let edges = edges.map(|edge| std::mem::replace(edge, ANYTHING)).collect();
    (typed, edges)
}
