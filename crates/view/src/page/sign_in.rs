//! The pages of somebody who is not signed in, or asked for something that is not there.

use maud::html;

use super::{command, document};

/// Asks for a button to be pressed: a program that only looks at the link does not use it up.
pub fn enter(mesh: &str, person: &str, token: &str) -> String {
    let body = html! {
        main.alone-page {
            h1 { "mesh " (mesh) }
            p { "This link signs you in as " b { (person) } ", once. You can look at everything and change nothing." }
            form method="post" action="/enter" {
                input type="hidden" name="token" value=(token);
                button.large { "Sign in" }
            }
        }
    };
    document(&format!("Sign in · mesh {mesh}"), false, &body)
}

/// `reason` says why the visitor's link or session is no longer valid.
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
        main.alone-page { h1 { "mesh " (mesh) } p { (reason) } p { a href="/" { "What the mesh does now" } } }
    };
    document(&format!("mesh {mesh}"), false, &body)
}
