//! Follows the console's first page to a stalled service and to a failed payment.

use waltz_client::{AppendRequest, ClientConfig, PartitionId};

use super::browser::Browser;
use crate::on_call::{SHOWN_ERROR, brittle_service, connect, fail_payment};
use crate::support::Node;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_page_leads_to_a_stalled_service_and_a_failed_payment() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let config = || ClientConfig::new([&node.address]);
    let client = connect(config()).await;
    client.append(PartitionId(1), AppendRequest::new("refund 9").event("refunded")).await.unwrap();
    let _services =
        [brittle_service(config(), "billing").await, brittle_service(config(), "search").await];
    fail_payment(&client).await;
    let assert_absent = |browser: &mut Browser, text: &str| {
        assert!(
            !browser.eval("document.body.innerText").as_str().unwrap().contains(text),
            "{text}"
        );
        assert_eq!(browser.eval("document.querySelectorAll('img').length"), 0);
    };

    let mut browser = Browser::start();
    browser.open(&format!("http://{}/", node.http.as_deref().unwrap()));
    browser.until_shown("service billing is stalled at transaction 0 of partition 1");
    browser.until_shown("service search is stalled at transaction 0 of partition 1");
    browser.until_shown(SHOWN_ERROR);
    browser.until_shown("job 0/0 with the key 17 is parked after 2 attempts");
    assert_absent(&mut browser, "Nothing is wrong");
    browser.screenshot("first-page");
    browser.click("Show the transaction");
    browser.until("document.querySelector('.details pre')?.textContent === 'refund 9'");

    browser.press("1");
    browser.until_shown("is parked after");
    browser.click("Show its history");
    browser.until_shown("See also the history of");
    browser.click("order=17");
    browser.until("document.querySelector('form input').value === 'order=17'");
    for text in
        ["event ordered", "timer cart-5", "the provider timed out", "card declined <img src=x>"]
    {
        browser.until_shown(text);
    }
    assert_absent(&mut browser, "waltz-jobs");
    browser.screenshot("history");

    browser.press("5");
    browser.until_shown("3 found");
    assert_absent(&mut browser, "waltz-jobs");
    browser.eval("Object.assign(document.querySelector('select[title]'), { value: 'show' }).dispatchEvent(new Event('input'))");
    browser.until_shown("job 0 is parked: the handler has failed");
    browser.screenshot("bookkeeping");
    browser.assert_untroubled();
}
