//! The pages for a visitor who is not signed in, or who requested a page that does not exist.

use maud::html;
use mesh_core::auth::AccessRole;

use super::{command, document, inline_code};

/// Metadata of `MakeWebLink` that asks for a link with the caller's role. A coordinator that does not know it makes a
/// viewer's link.
pub const LINK_ALLOWS_ACTIONS: &str = "mesh-link-acts";

/// Requires a click, so that a link preview does not consume the token.
pub fn sign_in_page(mesh: &str, person: &str, role: AccessRole, token: &str) -> String {
    let body = html! {
        main.alone-page {
            h1 { "mesh " (mesh) }
            p {
                "This link signs you in as " b { (person) } ", once. "
                @if role == AccessRole::Viewer { "You have read-only access." }
                @else { "For one hour you can act with the role " b { (role) } ". After that your access is read-only." }
            }
            form method="post" action="/enter" {
                input type="hidden" name="token" value=(token);
                button.large { "Sign in" }
            }
        }
    };
    document(&format!("Sign in · mesh {mesh}"), false, &body)
}

/// `reason` explains why the visitor's link or session is no longer valid.
pub fn signed_out(mesh: &str, reason: &str) -> String {
    let body = html! {
        main.alone-page {
            h1 { "mesh " (mesh) }
            p { (reason) }
            (command("Get a link", "meshctl ui"))
            p.quiet { "A browser that has a client certificate of this mesh is signed in without a link." }
        }
    };
    document(&format!("Sign in · mesh {mesh}"), false, &body)
}

pub fn failed(mesh: &str, reason: &str) -> String {
    let body = html! {
        main.alone-page { h1 { "mesh " (mesh) } p { (inline_code(reason)) } p { a href="/" { "Back to the overview" } } }
    };
    document(&format!("mesh {mesh}"), false, &body)
}
